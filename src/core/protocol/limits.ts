/** Every limit of the code in protocol/, with its reason. Bytes unless the name says otherwise. */

/** memberlist label.go `LabelMaxSize`: the length is one byte. */
export const LABEL_MAX_BYTES = 255;

/** The label header in front of the label (net.go `hasLabelMsg`): type byte and length byte. */
export const LABEL_HEADER_BYTES = 2;

/** RFC 768. */
export const UDP_HEADER_BYTES = 8;

/** An IPv4 datagram's largest payload (65,535 - 20 - 8): nothing longer can arrive or be sent as one packet. */
export const UDP_PAYLOAD_MAX_BYTES = 65_507;

/** dskit sends packets of up to 10 MiB on one packet connection; its receiver reads without a limit. */
export const DSKIT_PACKET_MAX_BYTES = 10 * 1024 * 1024;

/** dskit `md5.Size`: the digest that ends a packet connection. */
export const DSKIT_DIGEST_BYTES = 16;

/** memberlist net.go `maxPushStateNodes`: the most node states a push/pull header may announce. */
export const PUSH_PULL_NODES_MAX = 1_048_576;

/** memberlist net.go `maxPushStateBytes` and `maxUserMsgBytes`: the largest user state, and the largest streamed user message. */
export const USER_STATE_MAX_BYTES = 20 * 1024 * 1024;

/** memberlist net.go `maxDecompressedBytes`: the most that one compress message may unpack to. */
export const DECOMPRESSED_MAX_BYTES = 40 * 1024 * 1024;

/** memberlist net.go `MetaMaxSize`: a node's metadata. */
export const NODE_META_MAX_BYTES = 512;

/** Maps and arrays inside each other in a msgpack value that is skipped; memberlist's own messages have one level. */
export const MSGPACK_DEPTH_MAX = 16;

/** Entries of a msgpack map or array; memberlist's largest message has nine, and newer versions may add some. */
export const MSGPACK_ENTRIES_MAX = 1_024;

/** memberlist util.go `makeCompoundMessages`: the count is one byte, a part's length two. */
export const COMPOUND_PARTS_MAX = 255;
export const COMPOUND_PART_MAX_BYTES = 65_535;

/** Compress and compound messages inside each other in a packet; memberlist itself writes two. */
export const PACKET_DEPTH_MAX = 8;

/** Messages and layers of one packet; a 64 KiB packet of the smallest useful messages holds fewer. */
export const PACKET_MESSAGES_MAX = 16_384;

/** Bytes that all compress layers of one packet may decompress to, together: as many as dskit's largest packet has. */
export const PACKET_EXPANDED_MAX_BYTES = 10 * 1024 * 1024;

/**
 * The same for a datagram, where decompressing costs some milliseconds at most. What members compress would have fitted into one datagram
 * of 64 KiB as it was; only an application's own message can be longer, and should not be.
 */
export const DATAGRAM_EXPANDED_MAX_BYTES = 1024 * 1024;

/** memberlist net.go `decryptRemoteState` (`maxPushStateBytes`): the most that an encrypted stream may announce. */
export const SEALED_STREAM_MAX_BYTES = 20 * 1024 * 1024;

/** Keys of a keyring; memberlist has no limit. A packet that none of them decrypts costs one or two decryptions for each key. */
export const KEYRING_KEYS_MAX = 32;

/** Ways to read one key of a file, such as hex, base64 and raw. A keyring holds them all until gossip shows the right one. */
export const KEY_READINGS_MAX = 4;

/**
 * One Alertmanager frame: a packet of at most 1,400 bytes (cluster.go `MaxGossipPacketSize`) and an address. Alertmanager itself reserves
 * whatever length the frame announces, up to 4 GiB.
 */
export const ALERTMANAGER_FRAME_MAX_BYTES = 128 * 1024;

/** One dskit KeyValuePair: what a push/pull's user state may hold in all. */
export const KV_PAIR_MAX_BYTES = USER_STATE_MAX_BYTES;

/** A dskit ring descriptor, decompressed: some 50,000 instances of 128 tokens each. */
export const RING_DESC_MAX_BYTES = 40 * 1024 * 1024;

/** Instances of one ring descriptor. */
export const RING_ENTRIES_MAX = 65_536;

/** dskit node_zone_aware_routing.go `MaxZoneNameLength`. */
export const NODE_META_ZONE_MAX_BYTES = 16;

/**
 * An incomplete struct of a stream. A node of a push/pull has some 600 bytes at most: its name, and metadata up to `MetaMaxSize`. The struct is
 * read from its start with every piece that arrives, so a sender of single bytes makes us read the square of this.
 */
export const STREAM_STRUCT_MAX_BYTES = 16 * 1024;

/** The compressed bytes of a stream: LZW takes 12 bits for each byte of DECOMPRESSED_MAX_BYTES that have no pattern at all. */
export const COMPRESSED_MAX_BYTES = DECOMPRESSED_MAX_BYTES * 1.5 + 4096;
