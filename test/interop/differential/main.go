// The oracle of the differential test: real members are given frames, and it prints what each frame did to its member.
//
// The argument is a JSON list of member settings. Each line of input is "MEMBER KIND HEX", and is answered by one line of JSON. A frame
// that crashes its member ends the process with Go's exit code 2, and without an answer.
package main

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// memoryMaxBytes turns a frame that makes a member reserve gigabytes into a crash, so that it cannot exhaust the machine.
const memoryMaxBytes = 512 << 20

const lineMaxBytes = 16 << 20

func main() {
	check(syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: memoryMaxBytes, Max: memoryMaxBytes}))
	var all []settings
	check(json.Unmarshal([]byte(os.Args[1]), &all))
	members := make([]*member, len(all))
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineMaxBytes)
	out := json.NewEncoder(os.Stdout)
	for lines.Scan() {
		words := strings.Split(lines.Text(), " ")
		i := must(strconv.Atoi(words[0]))
		if members[i] == nil {
			members[i] = newMember(all[i])
		}
		did := members[i].take(words[1], must(hex.DecodeString(words[2])))
		check(out.Encode(did))
		// Every frame meets a member in the same state: one that a frame has changed is replaced.
		if len(did.Nodes) > 0 || len(did.Packets) > 0 {
			members[i].stop()
			members[i] = nil
		}
	}
	check(lines.Err())
}

// check ends the process with exit code 1, which tells a fault of the oracle from a crash of a member.
func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
