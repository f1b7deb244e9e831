/** All limits of the code in protocol/, each with its reason. They are in bytes unless the name indicates otherwise. */

/** memberlist label.go `LabelMaxSize`: the length is one byte. */
export const LABEL_MAX_BYTES = 255;

/** The size of the header in front of a label: one type byte (net.go `hasLabelMsg`) and one length byte. */
export const LABEL_HEADER_BYTES = 2;

/** RFC 768. */
export const UDP_HEADER_BYTES = 8;

/** An IPv4 datagram's largest payload (65,535 - 20 - 8): nothing longer can arrive or be sent as one packet. */
export const UDP_PAYLOAD_MAX_BYTES = 65_507;

/** dskit sends packets of up to 10 MiB, one per TCP connection. When it receives a packet, dskit applies no limit. */
export const DSKIT_PACKET_MAX_BYTES = 10 * 1024 * 1024;

/** dskit sends each packet on its own TCP connection, followed by an MD5 digest of this size (`md5.Size`). */
export const DSKIT_DIGEST_BYTES = 16;

/** memberlist net.go `maxPushStateNodes`: the maximum number of node states that a push/pull header may declare. */
export const PUSH_PULL_NODES_MAX = 1_048_576;

/**
 * memberlist net.go `maxPushStateBytes` and `maxUserMsgBytes`: the largest user state, and the largest streamed user
 * message.
 */
export const USER_STATE_MAX_BYTES = 20 * 1024 * 1024;

/** memberlist net.go `maxDecompressedBytes`: the maximum decompressed size of one compress message. */
export const DECOMPRESSED_MAX_BYTES = 40 * 1024 * 1024;

/** memberlist net.go `MetaMaxSize`: a node's metadata. */
export const NODE_META_MAX_BYTES = 512;

/**
 * The maximum nesting depth of maps and arrays in a msgpack value that the decoder skips over. memberlist's own
 * messages have one level.
 */
export const MSGPACK_DEPTH_MAX = 16;

/**
 * The maximum number of entries in a msgpack map or array. memberlist's largest message has nine, and newer versions
 * may add some.
 */
export const MSGPACK_ENTRIES_MAX = 1_024;

/**
 * A compound message stores its number of parts in one byte, and the length of each part in two bytes (memberlist
 * util.go `makeCompoundMessages`).
 */
export const COMPOUND_PARTS_MAX = 255;
export const COMPOUND_PART_MAX_BYTES = 65_535;

/** The maximum nesting of compress and compound messages in a packet. memberlist itself writes two levels. */
export const PACKET_DEPTH_MAX = 8;

/**
 * The maximum number of messages in one packet, including the compound and compress messages that wrap other messages.
 * Even a 64 KiB packet of the smallest useful messages holds fewer.
 */
export const PACKET_MESSAGES_MAX = 16_384;

/** The maximum total decompressed size of one packet. It equals the size of dskit's largest packet. */
export const PACKET_EXPANDED_MAX_BYTES = 10 * 1024 * 1024;

/**
 * The maximum total decompressed size of a datagram, which keeps decompression to a few milliseconds. Real gossip stays
 * far below it, because memberlist compresses only content that would fit into a 64 KiB datagram uncompressed. Only an
 * app's own user message could be longer, and apps should not send such messages.
 */
export const DATAGRAM_EXPANDED_MAX_BYTES = 1024 * 1024;

/**
 * memberlist net.go `decryptRemoteState` (`maxPushStateBytes`): the maximum length that an encrypted stream may
 * declare.
 */
export const SEALED_STREAM_MAX_BYTES = 20 * 1024 * 1024;

/**
 * The maximum number of keys. memberlist has no limit, but a packet that no key decrypts costs one or two decryptions
 * per key.
 */
export const KEYRING_KEYS_MAX = 32;

/**
 * The number of ways in which the text of a key file can be interpreted, such as hex, base64 and raw. A keyring holds
 * every interpretation of a key until gossip shows which one is right.
 */
export const KEY_READINGS_MAX = 4;

/**
 * The maximum size of an Alertmanager frame. A real frame holds an address and a packet of at most 1,400 bytes
 * (cluster.go `MaxGossipPacketSize`). Alertmanager itself allocates whatever length the frame declares, up to 4 GiB.
 */
export const ALERTMANAGER_FRAME_MAX_BYTES = 128 * 1024;

/** The maximum size of one dskit KeyValuePair, which may fill a push/pull's whole user state. */
export const KV_PAIR_MAX_BYTES = USER_STATE_MAX_BYTES;

/** The maximum decompressed size of a dskit ring descriptor: about 50,000 instances with 128 tokens each. */
export const RING_DESC_MAX_BYTES = 40 * 1024 * 1024;

/** The maximum number of instances in one ring descriptor. */
export const RING_ENTRIES_MAX = 65_536;

/** dskit node_zone_aware_routing.go `MaxZoneNameLength`. */
export const NODE_META_ZONE_MAX_BYTES = 16;

/**
 * The maximum size of one struct in a stream. A push/pull row has at most about 600 bytes: a name, and metadata up to
 * `MetaMaxSize`. The reader rescans an incomplete struct from its start for every chunk. So a peer that sends one byte
 * at a time causes work that is quadratic in this limit.
 */
export const STREAM_STRUCT_MAX_BYTES = 16 * 1024;

/**
 * The maximum compressed size of a stream. In the worst case, LZW needs 12 bits for each byte of
 * DECOMPRESSED_MAX_BYTES.
 */
export const COMPRESSED_MAX_BYTES = DECOMPRESSED_MAX_BYTES * 1.5 + 4096;
