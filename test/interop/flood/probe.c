/*
 * Pings a member as its peers do, at a steady rate and without waiting for the answers.
 *   probe EVERY_MS COUNT LABEL IPV4 PORT
 * Prints "started", and at the end one line for each ping: its round trip in ms, or "lost".
 * Each ping has a socket of its own, so its answer need not be decoded. A trip ends when the kernel has the answer, so a late prober does not
 * lengthen it.
 */
#include <arpa/inet.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

/* Below the usual limit of open files. */
#define PINGS_MAX 1000
#define PACKET_MAX 1500
#define LABELLED 244
/* How long the last answers may take. */
#define LINGER_S 1

/* The message type, then {"SeqNo": 1} in MessagePack. */
static const uint8_t PING[] = {0, 0x81, 0xa5, 'S', 'e', 'q', 'N', 'o', 1};

static void fail(const char *what) {
  perror(what);
  exit(1);
}

static double ms_of(struct timeval at) { return (double)at.tv_sec * 1e3 + (double)at.tv_usec / 1e3; }

static void print_trip(int fd, struct timeval sent) {
  union { struct cmsghdr header; uint8_t room[CMSG_SPACE(sizeof(struct timeval))]; } control;
  struct msghdr message = {.msg_control = &control, .msg_controllen = sizeof control};
  if (recvmsg(fd, &message, MSG_DONTWAIT) < 0) {
    puts("lost");
    return;
  }
  struct timeval answered;
  memcpy(&answered, CMSG_DATA(&control.header), sizeof answered);
  printf("%.1f\n", ms_of(answered) - ms_of(sent));
}

int main(int argc, char **argv) {
  if (argc != 6 || atoi(argv[2]) > PINGS_MAX) {
    fprintf(stderr, "usage: probe EVERY_MS COUNT LABEL IPV4 PORT, with a COUNT of at most %d\n", PINGS_MAX);
    return 2;
  }
  const int count = atoi(argv[2]), on = 1;
  const struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons((uint16_t)atoi(argv[5])), .sin_addr = {inet_addr(argv[4])}};
  uint8_t packet[PACKET_MAX] = {LABELLED, (uint8_t)strlen(argv[3])};
  const size_t header_bytes = 2u + packet[1];
  memcpy(packet + 2, argv[3], packet[1]);
  memcpy(packet + header_bytes, PING, sizeof PING);
  static int sockets[PINGS_MAX];
  static struct timeval sent[PINGS_MAX];
  for (int i = 0; i < count; i++) {
    sockets[i] = socket(AF_INET, SOCK_DGRAM, 0);
    if (sockets[i] < 0 || setsockopt(sockets[i], SOL_SOCKET, SO_TIMESTAMP, &on, sizeof on) < 0) fail("socket");
    if (connect(sockets[i], (const struct sockaddr *)&to, sizeof to) < 0) fail(argv[4]);
  }
  puts("started");
  fflush(stdout);
  for (int i = 0; i < count; i++) {
    gettimeofday(&sent[i], NULL);
    if (send(sockets[i], packet, header_bytes + sizeof PING, 0) < 0) fail("send");
    usleep((useconds_t)atoi(argv[1]) * 1000);
  }
  sleep(LINGER_S);
  for (int i = 0; i < count; i++) print_trip(sockets[i], sent[i]);
  return 0;
}
