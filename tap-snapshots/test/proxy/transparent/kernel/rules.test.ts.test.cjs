/* IMPORTANT
 * This snapshot file is auto-generated, but designed for humans.
 * It should be checked into source control and tracked carefully.
 * Re-generate by setting TAP_SNAPSHOT=1 and running tests.
 * Make sure to inspect the output below.  Do not ignore changes!
 */
'use strict'
exports[`test/proxy/transparent/kernel/rules.test.ts > TAP > the whole text > one fence 1`] = `
nft -f - <<'RULES'
table inet ringfence { }
delete table inet ringfence
table ip ringfence_open { }
delete table ip ringfence_open
table ip6 ringfence_open { }
delete table ip6 ringfence_open
table inet ringfence {
  counter bypass_in { }
  counter bypass_out { }
  set own4 { type ipv4_addr; flags dynamic; }
  set own6 { type ipv6_addr; flags dynamic; }
  set probe_taken { type mark; flags dynamic, timeout; timeout 15000ms; gc-interval 1m; }
  set gossip_taken { type mark; flags dynamic, timeout; timeout 5m; gc-interval 1m; }
  set probe_exited { type mark; flags dynamic, timeout; timeout 1m; gc-interval 1m; }
  set lease_7946 { type mark; flags dynamic, timeout; timeout 450ms; gc-interval 1m; }
  set greeted_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  set observing_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  set holding_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  set trusting_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  set sendingMarks_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  set unlabelled_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  set translating_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  set answeringMarks_7946 { type mark; flags dynamic, timeout; timeout 3650d; gc-interval 1m; }
  map lastRenewal_7946 { type mark : mark; flags dynamic, timeout; timeout 365d; size 1024; }
  map count_7946 { type mark : mark; flags dynamic, timeout; timeout 365d; size 1024; }
  map passedBefore_7946 { type mark : mark; flags dynamic, timeout; timeout 365d; size 1024; }
  map droppedBefore_7946 { type mark : mark; flags dynamic, timeout; timeout 365d; size 1024; }
  set members4_7946 { type ipv4_addr; flags dynamic, timeout; timeout 15m; gc-interval 1m; }
  set members6_7946 { type ipv6_addr; flags dynamic, timeout; timeout 15m; gc-interval 1m; }
  set marking4_7946 { type ipv4_addr; flags dynamic, timeout; timeout 15m; gc-interval 1m; }
  set marking6_7946 { type ipv6_addr; flags dynamic, timeout; timeout 15m; gc-interval 1m; }
  set away_peers4_7946 { type ipv4_addr; flags dynamic, timeout; timeout 1m; gc-interval 1m; }
  set away_peers6_7946 { type ipv6_addr; flags dynamic, timeout; timeout 1m; gc-interval 1m; }
  set needing_marks4_7946 { type ipv4_addr; flags dynamic, timeout; timeout 1m; gc-interval 1m; }
  set needing_marks6_7946 { type ipv6_addr; flags dynamic, timeout; timeout 1m; gc-interval 1m; }
  set draining_7946 { type mark; flags dynamic, timeout; timeout 30s; gc-interval 1m; }
  set kernel_path_7946 { type mark; flags dynamic, timeout; timeout 2000ms; gc-interval 1m; }
  set tagged4_7946 { type ipv4_addr; flags dynamic, timeout; timeout 15m; gc-interval 1m; }
  set tagged6_7946 { type ipv6_addr; flags dynamic, timeout; timeout 15m; gc-interval 1m; }

  # ---- Hooks: select gossip ----

  chain untracked_in {
    type filter hook prerouting priority raw; policy accept;
    udp dport 7946 notrack accept
    udp sport 7946 notrack accept
  }

  chain pod_in {
    type filter hook prerouting priority mangle; policy accept;
    iif "lo" goto from_lo
    udp dport { 7946, 17946 } goto from_network
    tcp dport { 7946, 17946 } goto from_network
    udp sport 7946 goto from_network
    tcp sport { 7946, 7950 } goto from_network
    icmp type destination-unreachable goto from_peer
    icmpv6 type destination-unreachable goto from_peer
  }

  chain from_lo {
    meta mark 0x1 goto from_app
  }

  chain from_network {
    ip daddr @own4 goto from_peer
    ip6 daddr @own6 goto from_peer
    meta mark 0x0 meta mark set 0x72750000
  }

  chain untracked_out {
    type filter hook output priority raw; policy accept;
    udp dport { 7946, 7950 } notrack accept
    udp sport 7946 notrack accept
    meta mark { 0x1, 0x7 } meta l4proto udp meta skuid 7946 @th,64,32 1752132708 notrack
  }

  chain pod_out {
    type route hook output priority mangle; policy accept;
    meta l4proto udp goto out_udp
    tcp sport 7946 goto out_tcp
    tcp dport { 7946, 7950 } goto out_tcp
  }

  chain pod_post {
    type filter hook postrouting priority mangle + 1; policy accept;
    oif "lo" return
    meta mark 0x1 jump leaked
    jump marks
  }

  chain pod_delivered {
    type filter hook input priority filter; policy accept;
    iif "lo" return
    udp dport { 7946, 17946 } goto check_address
    tcp dport { 7946, 17946 } goto check_address
    udp sport 7946 goto check_address
    tcp sport { 7946, 7950 } goto check_address
  }

  chain check_address {
    meta mark 0x72750000 goto unknown_address
    ip daddr @own4 return
    ip6 daddr @own6 return
    goto unknown_address
  }

  chain unknown_address {
    meta l4proto tcp meta mark & 0 @probe_taken return
    meta l4proto tcp meta mark & 0 @gossip_taken return
    meta pkttype != host goto not_unicast
    ip daddr 224.0.0.0/3 goto not_unicast
    ip6 daddr ff00::/8 goto not_unicast
    add @own4 { ip daddr }
    add @own6 { ip6 daddr }
    meta l4proto { tcp, udp } th dport 17946 counter name bypass_in drop
    meta l4proto { tcp, udp } th dport 7946 meta mark & 0 != @observing_7946 counter name bypass_in drop
    udp sport 7946 meta mark & 0 != @observing_7946 counter name bypass_in drop
    tcp sport { 7946, 7950 } meta mark & 0 != @observing_7946 counter name bypass_in drop
  }

  # ---- Redirect gossip to the fence ----

  chain from_peer {
    meta l4proto udp goto in_udp
    meta l4proto tcp goto in_tcp
    jump read_icmp_7946
  }

  chain in_udp {
    udp dport 17946 counter name bypass_in drop
    udp dport 7946 jump read_marks_7946
    udp dport 7946 jump hold_in_7946
    udp dport 7946 goto fence_7946
    udp sport 7946 goto fence_7946
  }

  chain in_tcp {
    tcp dport 17946 counter name bypass_in drop
    meta mark & 0 @probe_taken return
    meta mark & 0 @gossip_taken return
    tcp flags & (syn | ack) == syn ct mark { 0x72660000, 0x72661f0a, 0x726b1f0a } ct mark set 0x0
    tcp dport 7946 tcp flags syn jump read_marks_7946
    tcp sport { 7946, 7950 } tcp flags syn jump read_marks_7946
    ct mark 0x72661f0a jump drain_7946
    ct mark 0x72661f0a accept
    tcp dport 7946 tcp flags & (syn | ack) == syn jump hold_in_7946
    tcp dport 7946 goto fence_7946
  }

  chain not_unicast {
    meta l4proto { tcp, udp } th dport 7946 counter name bypass_in drop
    udp sport 7946 counter name bypass_in drop
  }

  chain out_udp {
    meta mark 0x4 return
    meta mark { 0x1, 0x7 } meta l4proto udp meta skuid 7946 @th,64,32 1752132708 goto orders
    meta mark 0x1 meta l4proto udp meta skuid 7946 udp dport 7946 @th,64,64 0x73656c6674657374 @th,128,32 != 1752132708 jump older_fence_7946
    meta skuid 7946 return
    oif "lo" return
    meta mark 0x1 return
    udp sport 7946 jump hold_out_7946
    udp sport != 7946 udp dport { 7946, 7950 } jump hold_out_7946
    udp sport 7946 meta mark set 0x1 return
    udp dport { 7946, 7950 } meta mark set 0x1
  }

  chain out_tcp {
    meta skuid 7946 meta mark 0x3 ct mark set 0x3 return
    meta skuid 7946 ct direction original tcp dport { 7946, 7950 } ct mark set 0x4 return
    meta skuid 7946 return
    ct mark 0x3 ct direction reply meta mark set 0x1 return
    tcp flags & (syn | ack) == syn ct mark { 0x3, 0x4 } ct mark set 0x0
    ct mark 0x4 ct direction original return
    oif "lo" return
    tcp sport 1 tcp sequence { 1919313272, 1919315553 } return
    meta mark & 0 @probe_taken return
    meta mark & 0 @gossip_taken return
    tcp flags & (syn | ack) == syn ct mark { 0x72660000, 0x72661f0a, 0x726b1f0a } ct mark set 0x0
    ct mark 0x72661f0a jump drain_7946
    ct mark { 0x72660000, 0x72661f0a, 0x726b1f0a } return
    tcp dport { 7946, 7950 } tcp flags & (syn | ack) == syn jump hold_out_7946
    tcp dport { 7946, 7950 } meta mark set 0x1
    tcp sport 7946 meta skuid != 7946 meta mark & 0 != @observing_7946 meta mark set 0x1
  }

  chain from_app {
    goto fence_7946
  }

  chain fence_7946 {
    meta nfproto ipv4 meta l4proto { tcp, udp } tproxy ip to 127.0.0.1:17946 accept comment "ringfence fence=traces"
    meta nfproto ipv6 meta l4proto { tcp, udp } tproxy ip6 to [::1]:17946 accept
    jump no_socket_7946
    iif "lo" counter name bypass_out drop
    counter name bypass_in drop
  }

  chain leaked {
    meta mark & 0 != @observing_7946 counter name bypass_out drop
  }

  # ---- Kernel fallback: forward gossip of members while the fence is down ----

  chain hold_out_7946 {
    meta mark & 0 @lease_7946 goto to_away_7946
    meta mark & 0 @observing_7946 goto held_7946
    meta mark & 0 != @holding_7946 return
    ip daddr @members4_7946 meta mark & 0 @trusting_7946 goto held_7946
    ip daddr @members4_7946 ip daddr @marking4_7946 goto held_7946
    ip6 daddr @members6_7946 meta mark & 0 @trusting_7946 goto held_7946
    ip6 daddr @members6_7946 ip6 daddr @marking6_7946 goto held_7946
  }

  chain to_away_7946 {
    meta mark & 0 @translating_7946 ip daddr @away_peers4_7946 goto direct_7946
    meta mark & 0 @translating_7946 ip6 daddr @away_peers6_7946 goto direct_7946
  }

  chain hold_in_7946 {
    meta mark & 0 @lease_7946 goto from_away_7946
    meta mark & 0 @unlabelled_7946 meta l4proto tcp ip dscp { 0x17, 0x0f } ip saddr @members4_7946 return
    meta mark & 0 @unlabelled_7946 meta l4proto tcp ip6 dscp { 0x17, 0x0f } ip6 saddr @members6_7946 return
    meta mark & 0 @holding_7946 jump from_member_7946
    meta mark & 0 @observing_7946 goto held_7946
  }

  chain from_member_7946 {
    ip saddr != @members4_7946 return
    meta mark & 0 @translating_7946 ip dscp 0x1f return
    ip dscp != { 0x07, 0x17, 0x1f, 0x27, 0x2f, 0x0f } ip saddr @marking4_7946 return
    ip dscp != { 0x07, 0x17, 0x1f, 0x27, 0x2f, 0x0f } meta mark & 0 != @trusting_7946 return
    update @members4_7946 { ip saddr }
    ip6 saddr != @members6_7946 return
    meta mark & 0 @translating_7946 ip6 dscp 0x1f return
    ip6 dscp != { 0x07, 0x17, 0x1f, 0x27, 0x2f, 0x0f } ip6 saddr @marking6_7946 return
    ip6 dscp != { 0x07, 0x17, 0x1f, 0x27, 0x2f, 0x0f } meta mark & 0 != @trusting_7946 return
    update @members6_7946 { ip6 saddr }
    meta mark & 0 @unlabelled_7946 meta l4proto udp @th,64,8 244 reject with icmpx admin-prohibited
    goto held_7946
  }

  chain from_away_7946 {
    meta mark & 0 @translating_7946 ip dscp { 0x27, 0x2f } ip saddr @members4_7946 goto direct_7946
    meta mark & 0 @translating_7946 ip6 dscp { 0x27, 0x2f } ip6 saddr @members6_7946 goto direct_7946
  }

  chain held_7946 {
    jump passed_7946
    meta mark set 0x0 goto direct_7946
  }

  chain direct_7946 {
    meta l4proto tcp ct mark set 0x72661f0a update @draining_7946 { meta mark & 0 }
    accept
  }

  chain drain_7946 {
    meta mark & 0 != @lease_7946 update @draining_7946 { meta mark & 0 }
    meta mark & 0 @observing_7946 update @draining_7946 { meta mark & 0 }
    meta mark & 0 != @draining_7946 ct mark set 0x0
  }

  chain no_socket_7946 {
    tcp flags & (syn | ack) == syn tcp urgptr 0-65535 ct state new goto dead_7946
    udp checksum 0-65535 iif "lo" goto dead_7946
    udp checksum 0-65535 udp dport 7946 goto dead_7946
    iif != "lo" meta l4proto tcp meta mark & 0 @observing_7946 goto direct_7946
    iif != "lo" ct mark != 0x72660000 meta l4proto tcp meta mark & 0 @greeted_7946 reject with tcp reset
  }

  chain dead_7946 {
    delete @lease_7946 { meta mark & 0 }
    iif != "lo" jump hold_in_7946
    jump dropped_7946
    meta mark set 0x0
    iif != "lo" meta l4proto tcp meta mark & 0 @holding_7946 ct mark set 0x72660000 accept
  }

  chain passed_7946 {
    meta mark set numgen inc mod 4294967295
  }

  chain dropped_7946 {
    meta mark set numgen inc mod 4294967295
  }

  chain in_kernel_7946 {
    meta mark set numgen inc mod 4294967295
  }

  # ---- Read and write DSCP marks ----

  chain marked4_7946 {
    ip dscp 0x07 delete @needing_marks4_7946 { ip saddr }
    ip dscp != 0x07 update @needing_marks4_7946 { ip saddr }
    meta mark & 0 @translating_7946 ip dscp 0x1f delete @marking4_7946 { ip saddr } delete @away_peers4_7946 { ip saddr } return
    update @marking4_7946 { ip saddr }
    ip dscp 0x2f update @away_peers4_7946 { ip saddr } return
    ip dscp != 0x0f delete @away_peers4_7946 { ip saddr }
  }

  chain unmarked4_7946 {
    delete @away_peers4_7946 { ip saddr }
    delete @needing_marks4_7946 { ip saddr }
    meta l4proto tcp ct mark 0x72661f0a meta mark & 0 @holding_7946 ip saddr @marking4_7946 ct mark set 0x0 drop
    meta mark & 0 @lease_7946 delete @marking4_7946 { ip saddr }
  }

  chain marked6_7946 {
    ip6 dscp 0x07 delete @needing_marks6_7946 { ip6 saddr }
    ip6 dscp != 0x07 update @needing_marks6_7946 { ip6 saddr }
    meta mark & 0 @translating_7946 ip6 dscp 0x1f delete @marking6_7946 { ip6 saddr } delete @away_peers6_7946 { ip6 saddr } return
    update @marking6_7946 { ip6 saddr }
    ip6 dscp 0x2f update @away_peers6_7946 { ip6 saddr } return
    ip6 dscp != 0x0f delete @away_peers6_7946 { ip6 saddr }
  }

  chain unmarked6_7946 {
    delete @away_peers6_7946 { ip6 saddr }
    delete @needing_marks6_7946 { ip6 saddr }
    meta l4proto tcp ct mark 0x72661f0a meta mark & 0 @holding_7946 ip6 saddr @marking6_7946 ct mark set 0x0 drop
    meta mark & 0 @lease_7946 delete @marking6_7946 { ip6 saddr }
  }

  chain read_marks_7946 {
    ip dscp { 0x07, 0x17, 0x1f, 0x27, 0x2f, 0x0f } ip saddr @members4_7946 goto marked4_7946
    ip6 dscp { 0x07, 0x17, 0x1f, 0x27, 0x2f, 0x0f } ip6 saddr @members6_7946 goto marked6_7946
    ip saddr @members4_7946 goto unmarked4_7946
    ip6 saddr @members6_7946 goto unmarked6_7946
  }

  chain read_icmp_7946 {
    icmp type destination-unreachable icmp code admin-prohibited ip dscp 0x2f ip saddr @members4_7946 goto marked4_7946
    icmpv6 type destination-unreachable icmpv6 code admin-prohibited ip6 dscp 0x2f ip6 saddr @members6_7946 goto marked6_7946
  }

  chain mark4_7946 {
    meta mark & 0 @answeringMarks_7946 ip daddr @needing_marks4_7946 ip dscp set 0x07
    meta mark & 0 != @sendingMarks_7946 return
    ip daddr != @members4_7946 return
    meta mark & 0 != @unlabelled_7946 ip dscp set 0x1f return
    ip dscp set 0x07
    meta mark & 0 @translating_7946 ip dscp set 0x17
    meta mark & 0 != @lease_7946 ip dscp set 0x0f
    meta mark & 0 != @lease_7946 tcp flags ack ip dscp set 0x2f return
    meta skuid 7946 return
    meta mark 0x3-0x4 return
    meta l4proto tcp ct mark != 0x72661f0a return
    ip dscp set 0x27 meta mark & 0 != @lease_7946 ip dscp set 0x2f
  }

  chain mark6_7946 {
    meta mark & 0 @answeringMarks_7946 ip6 daddr @needing_marks6_7946 ip6 dscp set 0x07
    meta mark & 0 != @sendingMarks_7946 return
    ip6 daddr != @members6_7946 return
    meta mark & 0 != @unlabelled_7946 ip6 dscp set 0x1f return
    ip6 dscp set 0x07
    meta mark & 0 @translating_7946 ip6 dscp set 0x17
    meta mark & 0 != @lease_7946 ip6 dscp set 0x0f
    meta mark & 0 != @lease_7946 tcp flags ack ip6 dscp set 0x2f return
    meta skuid 7946 return
    meta mark 0x3-0x4 return
    meta l4proto tcp ct mark != 0x72661f0a return
    ip6 dscp set 0x27 meta mark & 0 != @lease_7946 ip6 dscp set 0x2f
  }

  chain marks {
    icmp type destination-unreachable icmp code admin-prohibited meta mark & 0 @unlabelled_7946 meta mark & 0 != @lease_7946 ip dscp set 0x2f
    icmpv6 type destination-unreachable icmpv6 code admin-prohibited meta mark & 0 @unlabelled_7946 meta mark & 0 != @lease_7946 ip6 dscp set 0x2f
    tcp flags ! syn return
    meta l4proto { tcp, udp } th sport 7946 meta nfproto vmap { ipv4: goto mark4_7946, ipv6: goto mark6_7946 }
    meta l4proto { tcp, udp } th dport { 7946, 7950 } meta nfproto vmap { ipv4: goto mark4_7946, ipv6: goto mark6_7946 }
  }

  # ---- The fence's commands to these rules. Gossip never gets here ----

  chain orders_7946 {
    @th,112,8 1 meta mark & 0 @greeted_7946 update @lease_7946 { meta mark & 0 } drop
    @th,112,8 1 meta mark & 0 != @greeted_7946 accept
    @th,112,8 7 meta mark & 0 != @greeted_7946 accept
    @th,112,8 8 meta mark & 0 != @greeted_7946 accept
    @th,112,8 7 update @lease_7946 { meta mark & 0 }
    @th,112,8 7 jump number_to_mark
    @th,112,8 7 delete @lastRenewal_7946 { meta mark & 0 : meta mark }
    @th,112,8 7 add @lastRenewal_7946 { meta mark & 0 : meta mark }
    @th,112,8 7 drop
    @th,112,8 2 update @members4_7946 { ip daddr }
    @th,112,8 2 ip daddr @marking4_7946 update @marking4_7946 { ip daddr }
    @th,112,8 4 ip daddr != @marking4_7946 delete @members4_7946 { ip daddr }
    @th,112,8 2 ip daddr != @marking4_7946 meta mark set 0x0 accept
    @th,112,8 4 ip daddr != @marking4_7946 meta mark set 0x0 accept
    @th,112,8 3 delete @members4_7946 { ip daddr }
    @th,112,8 3 delete @marking4_7946 { ip daddr }
    @th,112,8 3 delete @away_peers4_7946 { ip daddr }
    @th,112,8 3 delete @tagged4_7946 { ip daddr }
    @th,112,8 2 update @members6_7946 { ip6 daddr }
    @th,112,8 2 ip6 daddr @marking6_7946 update @marking6_7946 { ip6 daddr }
    @th,112,8 4 ip6 daddr != @marking6_7946 delete @members6_7946 { ip6 daddr }
    @th,112,8 2 ip6 daddr != @marking6_7946 meta mark set 0x0 accept
    @th,112,8 4 ip6 daddr != @marking6_7946 meta mark set 0x0 accept
    @th,112,8 3 delete @members6_7946 { ip6 daddr }
    @th,112,8 3 delete @marking6_7946 { ip6 daddr }
    @th,112,8 3 delete @away_peers6_7946 { ip6 daddr }
    @th,112,8 3 delete @tagged6_7946 { ip6 daddr }
    @th,112,8 2 drop
    @th,112,8 40 update @greeted_7946 { meta mark & 0 }
    @th,112,8 41 update @observing_7946 { meta mark & 0 }
    @th,112,8 42 update @holding_7946 { meta mark & 0 }
    @th,112,8 43 update @trusting_7946 { meta mark & 0 }
    @th,112,8 44 update @sendingMarks_7946 { meta mark & 0 }
    @th,112,8 45 update @unlabelled_7946 { meta mark & 0 }
    @th,112,8 46 update @translating_7946 { meta mark & 0 }
    @th,112,8 47 update @answeringMarks_7946 { meta mark & 0 }
    @th,112,8 60 delete @greeted_7946 { meta mark & 0 }
    @th,112,8 61 delete @observing_7946 { meta mark & 0 }
    @th,112,8 62 delete @holding_7946 { meta mark & 0 }
    @th,112,8 63 delete @trusting_7946 { meta mark & 0 }
    @th,112,8 64 delete @sendingMarks_7946 { meta mark & 0 }
    @th,112,8 65 delete @unlabelled_7946 { meta mark & 0 }
    @th,112,8 66 delete @translating_7946 { meta mark & 0 }
    @th,112,8 67 delete @answeringMarks_7946 { meta mark & 0 }
    @th,112,8 5 jump passed_7946
    @th,112,8 5 delete @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 5 add @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 6 jump dropped_7946
    @th,112,8 6 delete @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 6 add @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 9 update @kernel_path_7946 { meta mark & 0 }
    @th,112,8 10 delete @kernel_path_7946 { meta mark & 0 }
    @th,112,8 11 jump in_kernel_7946
    @th,112,8 11 delete @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 11 add @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 20 jump number_to_mark
    @th,112,8 20 delete @lastRenewal_7946 { meta mark & 0 : meta mark }
    @th,112,8 20 add @lastRenewal_7946 { meta mark & 0 : meta mark }
    @th,112,8 30 meta mark set meta mark & 0 map @lastRenewal_7946 goto test_bits
    @th,112,8 30 accept
    @th,112,8 21 jump number_to_mark
    @th,112,8 21 delete @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 21 add @count_7946 { meta mark & 0 : meta mark }
    @th,112,8 31 meta mark set meta mark & 0 map @count_7946 goto test_bits
    @th,112,8 31 accept
    @th,112,8 22 jump number_to_mark
    @th,112,8 22 delete @passedBefore_7946 { meta mark & 0 : meta mark }
    @th,112,8 22 add @passedBefore_7946 { meta mark & 0 : meta mark }
    @th,112,8 32 meta mark set meta mark & 0 map @passedBefore_7946 goto test_bits
    @th,112,8 32 accept
    @th,112,8 23 jump number_to_mark
    @th,112,8 23 delete @droppedBefore_7946 { meta mark & 0 : meta mark }
    @th,112,8 23 add @droppedBefore_7946 { meta mark & 0 : meta mark }
    @th,112,8 33 meta mark set meta mark & 0 map @droppedBefore_7946 goto test_bits
    @th,112,8 33 accept
    drop
  }

  chain older_fence_7946 {
    update @lease_7946 { meta mark & 0 timeout 3650d }
    delete @greeted_7946 { meta mark & 0 }
    delete @observing_7946 { meta mark & 0 }
    delete @holding_7946 { meta mark & 0 }
    delete @trusting_7946 { meta mark & 0 }
    delete @sendingMarks_7946 { meta mark & 0 }
    delete @unlabelled_7946 { meta mark & 0 }
    delete @translating_7946 { meta mark & 0 }
    delete @answeringMarks_7946 { meta mark & 0 }
  }

  chain orders {
    @th,96,16 7946 goto orders_7946
    accept
  }

  chain number_to_mark {
    meta mark set 0x0
    @th,128,8 1 meta mark set meta mark | 1
    @th,136,8 1 meta mark set meta mark | 2
    @th,144,8 1 meta mark set meta mark | 4
    @th,152,8 1 meta mark set meta mark | 8
    @th,160,8 1 meta mark set meta mark | 16
    @th,168,8 1 meta mark set meta mark | 32
    @th,176,8 1 meta mark set meta mark | 64
    @th,184,8 1 meta mark set meta mark | 128
    @th,192,8 1 meta mark set meta mark | 256
    @th,200,8 1 meta mark set meta mark | 512
    @th,208,8 1 meta mark set meta mark | 1024
    @th,216,8 1 meta mark set meta mark | 2048
    @th,224,8 1 meta mark set meta mark | 4096
    @th,232,8 1 meta mark set meta mark | 8192
    @th,240,8 1 meta mark set meta mark | 16384
    @th,248,8 1 meta mark set meta mark | 32768
    @th,256,8 1 meta mark set meta mark | 65536
    @th,264,8 1 meta mark set meta mark | 131072
    @th,272,8 1 meta mark set meta mark | 262144
    @th,280,8 1 meta mark set meta mark | 524288
    @th,288,8 1 meta mark set meta mark | 1048576
    @th,296,8 1 meta mark set meta mark | 2097152
    @th,304,8 1 meta mark set meta mark | 4194304
    @th,312,8 1 meta mark set meta mark | 8388608
    @th,320,8 1 meta mark set meta mark | 16777216
    @th,328,8 1 meta mark set meta mark | 33554432
    @th,336,8 1 meta mark set meta mark | 67108864
    @th,344,8 1 meta mark set meta mark | 134217728
    @th,352,8 1 meta mark set meta mark | 268435456
    @th,360,8 1 meta mark set meta mark | 536870912
    @th,368,8 1 meta mark set meta mark | 1073741824
    @th,376,8 1 meta mark set meta mark | 2147483648
  }

  chain test_bits {
    @th,128,8 1 meta mark & 1 != 0 drop
    @th,136,8 1 meta mark & 2 != 0 drop
    @th,144,8 1 meta mark & 4 != 0 drop
    @th,152,8 1 meta mark & 8 != 0 drop
    @th,160,8 1 meta mark & 16 != 0 drop
    @th,168,8 1 meta mark & 32 != 0 drop
    @th,176,8 1 meta mark & 64 != 0 drop
    @th,184,8 1 meta mark & 128 != 0 drop
    @th,192,8 1 meta mark & 256 != 0 drop
    @th,200,8 1 meta mark & 512 != 0 drop
    @th,208,8 1 meta mark & 1024 != 0 drop
    @th,216,8 1 meta mark & 2048 != 0 drop
    @th,224,8 1 meta mark & 4096 != 0 drop
    @th,232,8 1 meta mark & 8192 != 0 drop
    @th,240,8 1 meta mark & 16384 != 0 drop
    @th,248,8 1 meta mark & 32768 != 0 drop
    @th,256,8 1 meta mark & 65536 != 0 drop
    @th,264,8 1 meta mark & 131072 != 0 drop
    @th,272,8 1 meta mark & 262144 != 0 drop
    @th,280,8 1 meta mark & 524288 != 0 drop
    @th,288,8 1 meta mark & 1048576 != 0 drop
    @th,296,8 1 meta mark & 2097152 != 0 drop
    @th,304,8 1 meta mark & 4194304 != 0 drop
    @th,312,8 1 meta mark & 8388608 != 0 drop
    @th,320,8 1 meta mark & 16777216 != 0 drop
    @th,328,8 1 meta mark & 33554432 != 0 drop
    @th,336,8 1 meta mark & 67108864 != 0 drop
    @th,344,8 1 meta mark & 134217728 != 0 drop
    @th,352,8 1 meta mark & 268435456 != 0 drop
    @th,360,8 1 meta mark & 536870912 != 0 drop
    @th,368,8 1 meta mark & 1073741824 != 0 drop
    @th,376,8 1 meta mark & 2147483648 != 0 drop
    meta mark set 0x0 accept
  }

  # ---- Detect another program that takes the gossip port ----

  chain watch_out {
    type filter hook output priority -99; policy accept;
    tcp flags & (syn | ack) == syn goto watch_syn_out
    ip daddr 127.0.0.1 meta l4proto udp goto questions
  }

  chain watch_in {
    type filter hook prerouting priority -99; policy accept;
    tcp flags & (syn | ack) == syn goto watch_syn_in
  }

  chain watch_exit {
    type filter hook postrouting priority 1000; policy accept;
    tcp sport 1 tcp sequence 1919313272 update @probe_exited { meta mark & 0 } drop
  }

  chain watch_syn_out {
    tcp sport 1 tcp sequence { 1919313272, 1919315553 } ct status dnat jump after_nat
    tcp sport 1 tcp sequence 1919315553 drop
    meta l4proto tcp ct original proto-dst { 7946, 7950 } ct status dnat jump after_nat
  }

  chain watch_syn_in {
    iif "lo" tcp sport 1 tcp sequence { 1919313272, 1919315553 } goto probe_in
    meta l4proto tcp ct original proto-dst 7946 ct status dnat jump after_nat
  }

  chain probe_in {
    ct status dnat jump after_nat
    meta skuid >= 0 goto probe_was_taken
    drop
  }

  chain after_nat {
    ip daddr 127.0.0.0/8 goto redirected
    ip6 daddr ::1 goto redirected
    ip daddr @own4 goto redirected
    ip6 daddr @own6 goto redirected
  }

  chain redirected {
    tcp sport 1 tcp sequence { 1919313272, 1919315553 } goto probe_was_taken
    goto gossip_was_taken
  }

  chain probe_was_taken {
    update @probe_taken { meta mark & 0 }
    delete @gossip_taken { meta mark & 0 }
    drop
  }

  chain gossip_was_taken {
    meta mark & 0 != @probe_taken meta mark & 0 != @gossip_taken update @gossip_taken { meta mark & 0 } drop
    meta mark & 0 != @probe_taken update @gossip_taken { meta mark & 0 }
  }

  chain questions {
    @th,64,64 0x72663a74616b656e meta mark & 0 @probe_taken drop
    @th,64,64 0x72663a74616b656e meta mark & 0 @gossip_taken drop
    @th,64,64 0x72663a667265653f meta mark & 0 != @probe_taken meta mark & 0 != @gossip_taken drop
    @th,64,64 0x72663a657869743f meta mark & 0 @probe_exited delete @probe_exited { meta mark & 0 } drop
  }
}
table inet ringfence {
  chain signature {
    return comment "rules d2237539cac7ee78"
  }
}
add element inet ringfence lease_7946 { 0 }
RULES
ip -4 link set lo up
ip -4 route replace local default dev lo table 100 proto 146 metric 7946
ip -4 rule add pref 100 fwmark 0x1 lookup 100 protocol 146
ip -6 link set lo up
ip -6 route replace local default dev lo table 100 proto 146 metric 7946
ip -6 rule add pref 100 fwmark 0x1 lookup 100 protocol 146

`

exports[`test/proxy/transparent/kernel/rules.test.ts > TAP > the whole text > two fences, without the hold 1`] = `
table inet ringfence { }
delete table inet ringfence
table ip ringfence_open { }
delete table ip ringfence_open
table ip6 ringfence_open { }
delete table ip6 ringfence_open
table inet ringfence {
  counter bypass_in_8301 { }
  counter bypass_out_8301 { }
  counter bypass_in_8302 { }
  counter bypass_out_8302 { }
  set own4 { type ipv4_addr; flags dynamic; }
  set own6 { type ipv6_addr; flags dynamic; }
  set probe_taken { type mark; flags dynamic, timeout; timeout 15000ms; gc-interval 1m; }
  set gossip_taken { type mark; flags dynamic, timeout; timeout 5m; gc-interval 1m; }
  set probe_exited { type mark; flags dynamic, timeout; timeout 1m; gc-interval 1m; }

  # ---- Hooks: select gossip ----

  chain untracked_in {
    type filter hook prerouting priority raw; policy accept;
    udp dport { 8301, 8302 } notrack accept
    udp sport { 8301, 8302 } notrack accept
  }

  chain pod_in {
    type filter hook prerouting priority mangle; policy accept;
    iif "lo" goto from_lo
    udp dport { 8301, 8302, 17946, 17947 } goto from_network
    tcp dport { 8301, 8302, 17946, 17947 } goto from_network
    udp sport { 8301, 8302 } goto from_network
    tcp sport { 8301, 8302, 8311 } goto from_network
    icmp type destination-unreachable goto from_peer
    icmpv6 type destination-unreachable goto from_peer
  }

  chain from_lo {
    meta mark 0x1 goto from_app
  }

  chain from_network {
    ip daddr @own4 goto from_peer
    ip6 daddr @own6 goto from_peer
    meta mark 0x0 meta mark set 0x72750000
  }

  chain untracked_out {
    type filter hook output priority raw; policy accept;
    udp dport { 8301, 8302, 8311 } notrack accept
    udp sport { 8301, 8302 } notrack accept
  }

  chain pod_out {
    type route hook output priority mangle; policy accept;
    meta l4proto udp goto out_udp
    tcp sport { 8301, 8302 } goto out_tcp
    tcp dport { 8301, 8302, 8311 } goto out_tcp
  }

  chain pod_post {
    type filter hook postrouting priority mangle + 1; policy accept;
    oif "lo" return
    meta mark 0x1 jump leaked
  }

  chain pod_delivered {
    type filter hook input priority filter; policy accept;
    iif "lo" return
    udp dport { 8301, 8302, 17946, 17947 } goto check_address
    tcp dport { 8301, 8302, 17946, 17947 } goto check_address
    udp sport { 8301, 8302 } goto check_address
    tcp sport { 8301, 8302, 8311 } goto check_address
  }

  chain check_address {
    meta mark 0x72750000 goto unknown_address
    ip daddr @own4 return
    ip6 daddr @own6 return
    goto unknown_address
  }

  chain unknown_address {
    meta l4proto tcp meta mark & 0 @probe_taken return
    meta l4proto tcp meta mark & 0 @gossip_taken return
    meta pkttype != host goto not_unicast
    ip daddr 224.0.0.0/3 goto not_unicast
    ip6 daddr ff00::/8 goto not_unicast
    add @own4 { ip daddr }
    add @own6 { ip6 daddr }
    meta l4proto { tcp, udp } th dport 17946 counter name bypass_in_8301 drop
    meta l4proto { tcp, udp } th dport 8301 counter name bypass_in_8301 drop
    udp sport 8301 counter name bypass_in_8301 drop
    tcp sport { 8301, 8311 } counter name bypass_in_8301 drop
    meta l4proto { tcp, udp } th dport 17947 counter name bypass_in_8302 drop
    meta l4proto { tcp, udp } th dport 8302 counter name bypass_in_8302 drop
    udp sport 8302 counter name bypass_in_8302 drop
    tcp sport 8302 counter name bypass_in_8302 drop
  }

  # ---- Redirect gossip to the fence ----

  chain from_peer {
    meta l4proto udp goto in_udp
    meta l4proto tcp goto in_tcp
  }

  chain in_udp {
    udp dport 17946 counter name bypass_in_8301 drop
    udp dport 17947 counter name bypass_in_8302 drop
    udp dport 8301 goto fence_8301
    udp dport 8302 goto fence_8302
    udp sport 8301 goto fence_8301
    udp sport 8302 goto fence_8302
  }

  chain in_tcp {
    tcp dport 17946 counter name bypass_in_8301 drop
    tcp dport 17947 counter name bypass_in_8302 drop
    meta mark & 0 @probe_taken return
    meta mark & 0 @gossip_taken return
    tcp dport 8301 goto fence_8301
    tcp dport 8302 goto fence_8302
  }

  chain not_unicast {
    meta l4proto { tcp, udp } th dport 8301 counter name bypass_in_8301 drop
    meta l4proto { tcp, udp } th dport 8302 counter name bypass_in_8302 drop
    udp sport 8301 counter name bypass_in_8301 drop
    udp sport 8302 counter name bypass_in_8302 drop
  }

  chain out_udp {
    meta mark 0x4 return
    meta skuid 7946 return
    oif "lo" return
    udp sport 8301 meta mark set 0x1 return
    udp sport 8302 meta mark set 0x1 return
    udp dport { 8301, 8302, 8311 } meta mark set 0x1
  }

  chain out_tcp {
    meta skuid 7946 meta mark 0x3 ct mark set 0x3 return
    meta skuid 7946 ct direction original tcp dport { 8301, 8302, 8311 } ct mark set 0x4 return
    meta skuid 7946 return
    ct mark 0x3 ct direction reply meta mark set 0x1 return
    tcp flags & (syn | ack) == syn ct mark { 0x3, 0x4 } ct mark set 0x0
    ct mark 0x4 ct direction original return
    oif "lo" return
    tcp sport 1 tcp sequence { 1919313272, 1919315553 } return
    meta mark & 0 @probe_taken return
    meta mark & 0 @gossip_taken return
    tcp dport { 8301, 8302, 8311 } meta mark set 0x1
    tcp sport 8301 meta skuid != 7946 meta mark set 0x1
    tcp sport 8302 meta skuid != 7946 meta mark set 0x1
  }

  chain from_app {
    meta l4proto { tcp, udp } th sport 8301 goto fence_8301
    meta l4proto { tcp, udp } th sport 8302 goto fence_8302
    meta l4proto { tcp, udp } th dport { 8301, 8311 } goto fence_8301
    meta l4proto { tcp, udp } th dport 8302 goto fence_8302
    drop
  }

  chain fence_8301 {
    meta nfproto ipv4 meta l4proto { tcp, udp } tproxy ip to 127.0.0.1:17946 accept comment "ringfence fence=lan"
    meta nfproto ipv6 meta l4proto { tcp, udp } tproxy ip6 to [::1]:17946 accept
    iif "lo" counter name bypass_out_8301 drop
    counter name bypass_in_8301 drop
  }

  chain fence_8302 {
    meta nfproto ipv4 meta l4proto { tcp, udp } tproxy ip to 127.0.0.1:17947 accept comment "ringfence fence=wan"
    meta nfproto ipv6 meta l4proto { tcp, udp } tproxy ip6 to [::1]:17947 accept
    iif "lo" counter name bypass_out_8302 drop
    counter name bypass_in_8302 drop
  }

  chain leaked {
    meta l4proto { tcp, udp } th sport 8301 counter name bypass_out_8301 drop
    meta l4proto { tcp, udp } th sport 8302 counter name bypass_out_8302 drop
    meta l4proto { tcp, udp } th dport { 8301, 8311 } counter name bypass_out_8301 drop
    meta l4proto { tcp, udp } th dport 8302 counter name bypass_out_8302 drop
  }

  # ---- Detect another program that takes the gossip port ----

  chain watch_out {
    type filter hook output priority -99; policy accept;
    tcp flags & (syn | ack) == syn goto watch_syn_out
    ip daddr 127.0.0.1 meta l4proto udp goto questions
  }

  chain watch_in {
    type filter hook prerouting priority -99; policy accept;
    tcp flags & (syn | ack) == syn goto watch_syn_in
  }

  chain watch_exit {
    type filter hook postrouting priority 1000; policy accept;
    tcp sport 1 tcp sequence 1919313272 update @probe_exited { meta mark & 0 } drop
  }

  chain watch_syn_out {
    tcp sport 1 tcp sequence { 1919313272, 1919315553 } ct status dnat jump after_nat
    tcp sport 1 tcp sequence 1919315553 drop
    meta l4proto tcp ct original proto-dst { 8301, 8302, 8311 } ct status dnat jump after_nat
  }

  chain watch_syn_in {
    iif "lo" tcp sport 1 tcp sequence { 1919313272, 1919315553 } goto probe_in
    meta l4proto tcp ct original proto-dst { 8301, 8302 } ct status dnat jump after_nat
  }

  chain probe_in {
    ct status dnat jump after_nat
    meta skuid >= 0 goto probe_was_taken
    drop
  }

  chain after_nat {
    ip daddr 127.0.0.0/8 goto redirected
    ip6 daddr ::1 goto redirected
    ip daddr @own4 goto redirected
    ip6 daddr @own6 goto redirected
  }

  chain redirected {
    tcp sport 1 tcp sequence { 1919313272, 1919315553 } goto probe_was_taken
    goto gossip_was_taken
  }

  chain probe_was_taken {
    update @probe_taken { meta mark & 0 }
    delete @gossip_taken { meta mark & 0 }
    drop
  }

  chain gossip_was_taken {
    meta mark & 0 != @probe_taken meta mark & 0 != @gossip_taken update @gossip_taken { meta mark & 0 } drop
    meta mark & 0 != @probe_taken update @gossip_taken { meta mark & 0 }
  }

  chain questions {
    @th,64,64 0x72663a74616b656e meta mark & 0 @probe_taken drop
    @th,64,64 0x72663a74616b656e meta mark & 0 @gossip_taken drop
    @th,64,64 0x72663a667265653f meta mark & 0 != @probe_taken meta mark & 0 != @gossip_taken drop
    @th,64,64 0x72663a657869743f meta mark & 0 @probe_exited delete @probe_exited { meta mark & 0 } drop
  }
}
`
