# Rules for Prometheus, explained in docs/oncall/alerts.md. `npm run docs` writes them from scripts/monitoring.
groups:
  - name: ringfence
    rules:
      - record: ring:ringfence_ring_info:group
        expr: |-
          group by (cluster, ring, ring_namespace) (
            topk by (cluster, ring) (1, count by (cluster, ring, ring_namespace) (
              last_over_time(ringfence_ring_info[1h])
              or label_replace(last_over_time(ringfence_fences{fence!="", namespace!=""}[1h]), "ring_namespace", "$1", "namespace", "(.*)")
            ))
          )
      - record: ring:ringfence_stage:sum
        expr: |-
          sum by (cluster, ring, stage) (
            ringfence_stage{fence=""}
            or ringfence_stage
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_ready_to_advance:sum
        expr: |-
          sum by (cluster, ring, to) (
            ringfence_ready_to_advance{fence=""}
            or ringfence_ready_to_advance
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_gossip_keys_mismatch:sum
        expr: |-
          sum by (cluster, ring) (
            ringfence_gossip_keys_mismatch{fence=""}
            or ringfence_gossip_keys_mismatch
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_members:max
        expr: |-
          max by (cluster, ring, state) (
            (ringfence_members{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_members unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_members_belonging:max
        expr: |-
          max by (cluster, ring, belongs) (
            (ringfence_members_belonging{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_members_belonging unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_merge_alarms:max
        expr: |-
          max by (cluster, ring) (
            (ringfence_merge_alarms{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_merge_alarms unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_merge_warnings:max
        expr: |-
          max by (cluster, ring) (
            (ringfence_merge_warnings{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_merge_warnings unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_split_members:max
        expr: |-
          max by (cluster, ring) (
            (ringfence_split_members{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_split_members unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_foreign_instances:max
        expr: |-
          max by (cluster, ring) (
            (ringfence_foreign_instances{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_foreign_instances unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_merge_suspects:max
        expr: |-
          max by (cluster, ring) (
            (ringfence_merge_suspects{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_merge_suspects unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - record: ring:ringfence_members_key_mismatch:max
        expr: |-
          max by (cluster, ring) (
            (ringfence_members_key_mismatch{fence=""} unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
            or (ringfence_members_key_mismatch unless on (cluster, namespace, pod, job, instance, fence, ring) ringfence_app_up == 0)
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
      - alert: RingfenceRingsMerged
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"merged"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"merged"})
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Members of another cluster are alive in ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}.
          description: Data may reach the wrong cluster. Run `ringfence status` to see the foreign members and how they joined. Then separate the rings with an allowlist and quarantine.
          runbook_url: docs/oncall/alerts.md#ringfenceringsmerged
      - alert: RingfenceForeignInstances
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"foreign_instances"}) unless max by (cluster, ring) (ringfence_finding{code=~"merged"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"foreign_instances"}) unless max by (cluster, ring) (ringfence_finding{code=~"merged"})
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The hash rings of {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} contain another cluster's instances.
          description: Data may reach the wrong cluster. Run `ringfence status` to list the instances. Then turn on quarantine, or forget them on the app's ring page.
          runbook_url: docs/oncall/alerts.md#ringfenceforeigninstances
      - alert: RingfenceRingSplit
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"split"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"split"})
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} is split.
          description: Some members are running but not gossiping with the rest of the ring. Run `ringfence status` to see the halves, and `ringfence rejoin` to join them without a restart.
          runbook_url: docs/oncall/alerts.md#ringfenceringsplit
      - alert: RingfenceMergeSuspected
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"merge_suspected"}) unless max by (cluster, ring) (ringfence_finding{code=~"merged|foreign_instances"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"merge_suspected"}) unless max by (cluster, ring) (ringfence_finding{code=~"merged|foreign_instances"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} has members or instances that may belong to another cluster.
          description: Run `ringfence status` to list them. If they are yours, add them to `admit`. Otherwise separate the rings.
          runbook_url: docs/oncall/alerts.md#ringfencemergesuspected
      - alert: RingfenceForeignerKnocking
        expr: |-
          (
            sum by (cluster, ring) (increase(ringfence_knocks_total[5m])) > 0
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            sum by (cluster, ring) (increase(ringfence_knocks_total[5m])) > 0
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A foreign sender keeps sending gossip to ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}.
          description: Fences reject this traffic, except at observe. Run `ringfence status` to see the sender. If it is yours, add it to `admit` or give it a fence. Otherwise remove your address from the sender's cluster.
          runbook_url: docs/oncall/alerts.md#ringfenceforeignerknocking
      - alert: RingfenceNotProtected
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"not_protected"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"not_protected"})
          )
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} is not protected yet.
          description: Fences below enforce allow unlabelled gossip. At observe they allow all gossip. Run `ringfence status --fleet` to see which members block the next stage.
          runbook_url: docs/oncall/alerts.md#ringfencenotprotected
      - alert: RingfenceSafeToAdvance
        expr: |-
          (
            sum by (cluster, ring, to) (
              label_replace(sum by (cluster, ring) (ring:ringfence_ready_to_advance:sum{to="accept"})
                == (sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"observe"}) > 0), "to", "accept", "", "")
              or label_replace(sum by (cluster, ring) (ring:ringfence_ready_to_advance:sum{to="label"})
                == (sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"accept"}) > 0)
                unless sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"observe"}) > 0, "to", "label", "", "")
              or label_replace(sum by (cluster, ring) (ring:ringfence_ready_to_advance:sum{to="enforce"})
                == (sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"label"}) > 0)
                unless sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"observe|accept"}) > 0, "to", "enforce", "", "")
            )
            unless on (cluster, ring)
            group by (cluster, ring) (last_over_time(ringfence_fences[1d]) and on (cluster, namespace, pod, job, instance) up == 0)
            unless on (cluster, ring) max by (cluster, ring) (ringfence_finding{code=~"cut_off|merged|foreign_instances|wrong_address|labels_differ|split|never_met|merge_suspected"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            sum by (cluster, ring, to) (
              label_replace(sum by (cluster, ring) (ring:ringfence_ready_to_advance:sum{to="accept"})
                == (sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"observe"}) > 0), "to", "accept", "", "")
              or label_replace(sum by (cluster, ring) (ring:ringfence_ready_to_advance:sum{to="label"})
                == (sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"accept"}) > 0)
                unless sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"observe"}) > 0, "to", "label", "", "")
              or label_replace(sum by (cluster, ring) (ring:ringfence_ready_to_advance:sum{to="enforce"})
                == (sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"label"}) > 0)
                unless sum by (cluster, ring) (ring:ringfence_stage:sum{stage=~"observe|accept"}) > 0, "to", "enforce", "", "")
            )
            unless on (cluster, ring)
            group by (cluster, ring) (last_over_time(ringfence_fences[1d]) and on (cluster, namespace, pod, job, instance) up == 0)
            unless on (cluster, ring) max by (cluster, ring) (ringfence_finding{code=~"cut_off|merged|foreign_instances|wrong_address|labels_differ|split|never_met|merge_suspected"})
          )
        for: 10m
        labels:
          severity: info
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} can safely advance to {{ $labels.to }}.
          description: "Every fence at the lowest stage reports that advancing is safe. Run `ringfence stage {{ $labels.to }}` on each of those fences (add `--ring` on a gateway), or set `stage: auto`."
          runbook_url: docs/oncall/alerts.md#ringfencesafetoadvance
      - alert: RingfenceFenceWithoutApp
        expr: |-
          (
            ringfence_fences > (
              ringfence_app_up{fence=""}
              or ringfence_app_up
                * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
            )
            unless (
              (
                ringfence_fences - (
                  ringfence_app_idle{fence=""}
                  or ringfence_app_idle
                    * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                    group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
                )
              ) <= (
                ringfence_app_up{fence=""}
                or ringfence_app_up
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              )
              and on (cluster, ring) (
                ringfence_app_up{fence=""}
                or ringfence_app_up
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) > 0
            )
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            ringfence_fences > (
              ringfence_app_up{fence=""}
              or ringfence_app_up
                * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
            )
            unless (
              (
                ringfence_fences - (
                  ringfence_app_idle{fence=""}
                  or ringfence_app_idle
                    * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                    group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
                )
              ) <= (
                ringfence_app_up{fence=""}
                or ringfence_app_up
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              )
              and on (cluster, ring) (
                ringfence_app_up{fence=""}
                or ringfence_app_up
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) > 0
            )
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A fence of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} cannot reach its app, at {{ or $labels.pod $labels.instance }}{{ with $labels.node }} on {{ . }}{{ end }}.
          description: Either this member has dropped out of the ring, or none of the ring's apps gossip. Run `ringfence status` on that sidecar or gateway to identify the app, and check that it is running and listening on the gossip port.
          runbook_url: docs/oncall/alerts.md#ringfencefencewithoutapp
      - alert: RingfenceAppWithoutFence
        expr: |-
          (
            sum by (cluster, ring) (ring:ringfence_members:max{state="alive"}) - sum by (cluster, ring) (
              ringfence_fences - (
                ringfence_app_idle{fence=""}
                or ringfence_app_idle
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              )
            ) > 0
            unless max by (cluster, ring) (ringfence_finding{code=~"merged"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            sum by (cluster, ring) (ring:ringfence_members:max{state="alive"}) - sum by (cluster, ring) (
              ringfence_fences - (
                ringfence_app_idle{fence=""}
                or ringfence_app_idle
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              )
            ) > 0
            unless max by (cluster, ring) (ringfence_finding{code=~"merged"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} has more live members than fences.
          description: Foreign members can join through a member that has no fence. Run `ringfence status --fleet` to find it. If every member has a fence, check that Prometheus scrapes them all.
          runbook_url: docs/oncall/alerts.md#ringfenceappwithoutfence
      - alert: RingfenceDown
        expr: |-
          (
            up == 0 and on (cluster, namespace, pod, job, instance) last_over_time(ringfence_build_info[1d])
            or up{job=~"(.*/)?ringfence"} == 0
            or up{container="ringfence"} == 0
          )
          unless on (cluster, namespace, pod, job, instance) (
            last_over_time(ringfence_webhook_failures_total[1d])
            or up{container="webhook"}
          )
          unless on (cluster, namespace, pod, job, instance) (
            up{node!=""} and on (cluster, namespace, pod, job, instance) (last_over_time(ringfence_gateway_pods[1d]) or up{container="gateway"})
            and on (cluster, namespace) ringfence_node_members
            unless on (cluster, namespace, node) label_replace(ringfence_node_members > 0, "node", "$1", "member_node", "(.*)")
          )
          unless on (cluster, node) kube_node_status_condition{condition="Ready", status="unknown"} == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Ringfence is not responding at {{ or $labels.pod $labels.instance }}{{ with $labels.node }} on {{ . }}{{ end }}.
          description: If the process is down, its apps may be cut off from their rings or gossiping unprotected. Check its log, and restart it.
          runbook_url: docs/oncall/alerts.md#ringfencedown
      - alert: RingfenceWasAway
        expr: |-
          (
            max by (cluster, ring) (
              ringfence_away_seconds{fence=""}
              or ringfence_away_seconds
                * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
            ) > 30
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (
              ringfence_away_seconds{fence=""}
              or ringfence_away_seconds
                * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
            ) > 30
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A fence of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} was down, frozen or starved of CPU for more than 30 s in the last hour.
          description: Run `ringfence status` to see the downtime, and how much traffic the kernel fallback forwarded or dropped. Check for restarts, and check the memory and CPU limits.
          runbook_url: docs/oncall/alerts.md#ringfencewasaway
      - alert: RingfencePodsWaiting
        expr: |-
          (
            ringfence_gateway_pods{state="waiting"} > 0 or ringfence_finding{code="pods_waiting"}
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            ringfence_gateway_pods{state="waiting"} > 0 or ringfence_finding{code="pods_waiting"}
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.ring }}Ring {{ . }}{{ else }}Gateway {{ or $labels.pod $labels.instance }}{{ with $labels.node }} on {{ . }}{{ end }}{{ end }} has pods that are waiting for a fence."
          description: A pod normally gets its fence within a second. Run `ringfence status` in that gateway to see each pod and the cause.
          runbook_url: docs/oncall/alerts.md#ringfencepodswaiting
      - alert: RingfenceKeysOpenNothing
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"app_key_wrong|keys_wrong"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"app_key_wrong|keys_wrong"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Fences of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} cannot decrypt its gossip with their keys.
          description: Gossip is forwarded without inspection, so the malformed-message filter (shield), quarantine and merge detection do not work. Run `ringfence status` to see whether the app or `encryption.keyFiles` lacks the ring's key.
          runbook_url: docs/oncall/alerts.md#ringfencekeysopennothing
      - alert: RingfenceMemberKeyDiffers
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"member_key_differs"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"member_key_differs"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member cannot join ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}, because its gossip key differs.
          description: Run `ringfence status` to see its address, and give its app the ring's current key.
          runbook_url: docs/oncall/alerts.md#ringfencememberkeydiffers
      - alert: RingfenceAdmissionStale
        expr: |-
          (
            max by (cluster, ring) (
              (
                ringfence_admission_dns_addresses{fence=""}
                or ringfence_admission_dns_addresses
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) == 0
              or time() - (
                ringfence_admission_dns_last_success_timestamp_seconds{fence=""}
                or ringfence_admission_dns_last_success_timestamp_seconds
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) > 300
              or time() - (
                ringfence_admission_pods_last_success_timestamp_seconds{fence=""}
                or ringfence_admission_pods_last_success_timestamp_seconds
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) > 300
              or ringfence_fences and on (cluster, namespace, pod, job, instance) ringfence_gateway_api_problem == 1
              or max by (cluster, ring) (ringfence_finding{code=~"admission_stale"})
            )
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (
              (
                ringfence_admission_dns_addresses{fence=""}
                or ringfence_admission_dns_addresses
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) == 0
              or time() - (
                ringfence_admission_dns_last_success_timestamp_seconds{fence=""}
                or ringfence_admission_dns_last_success_timestamp_seconds
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) > 300
              or time() - (
                ringfence_admission_pods_last_success_timestamp_seconds{fence=""}
                or ringfence_admission_pods_last_success_timestamp_seconds
                  * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
                  group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
              ) > 300
              or ringfence_fences and on (cluster, namespace, pod, job, instance) ringfence_gateway_api_problem == 1
              or max by (cluster, ring) (ringfence_finding{code=~"admission_stale"})
            )
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Fences of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} cannot discover new members.
          description: DNS or the API server is failing, or an `admit.dns` name has no addresses, so new members may be rejected. Run `ringfence status` to see the name and the error.
          runbook_url: docs/oncall/alerts.md#ringfenceadmissionstale
      - alert: RingfenceReloadFailed
        expr: |-
          (
            max by (cluster, ring) (ringfence_fences and on (cluster, namespace, pod, job, instance) ringfence_config_last_reload_successful == 0)
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_fences and on (cluster, namespace, pod, job, instance) ringfence_config_last_reload_successful == 0)
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Fences of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} could not reload their configuration file.
          description: The previous settings still apply. Run `ringfence status` to see the error, and correct the file before the fences restart.
          runbook_url: docs/oncall/alerts.md#ringfencereloadfailed
      - alert: RingfenceCertificateProblem
        expr: |-
          (
            max by (cluster, ring) (ringfence_finding{code=~"certificate_problem"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring) (ringfence_finding{code=~"certificate_problem"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A fence of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} has a certificate that is unusable or expires within a day.
          description: Without a valid certificate, its member is cut off. Run `ringfence status` to see the cause, and renew the certificate.
          runbook_url: docs/oncall/alerts.md#ringfencecertificateproblem
      - alert: RingfenceMemberCutOff
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"cut_off"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"cut_off"})
          )
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: Ringfence is blocking gossip between a member and its own ring."
          description: Run `ringfence status` for the details. Apply the command or setting in the finding's message.
          runbook_url: docs/oncall/findings.md#ringfencemembercutoff
      - alert: RingfenceWrongAddress
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"wrong_address"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"wrong_address"})
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A member advertises an unreachable address, such as 127.0.0.1."
          description: Run `ringfence status` for the details. Make the app advertise its source address (in Kubernetes, the pod IP). Behind NAT, forward TCP and UDP from the advertised address to the app.
          runbook_url: docs/oncall/findings.md#ringfencewrongaddress
      - alert: RingfenceMembersNeverMet
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"never_met"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"never_met"})
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The replicas have never joined each other. Alertmanager then sends duplicate notifications."
          description: Run `ringfence status` for the details. Configure each replica with its peers' addresses (--cluster.peer, join_members or retry_join), open the gossip port for TCP and UDP, and restart the replicas one by one.
          runbook_url: docs/oncall/findings.md#ringfencemembersnevermet
      - alert: RingfenceOff
        expr: max by (cluster, ring, code) (ringfence_finding{code=~"turned_off|gateway_retired"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ with $labels.cluster }}In {{ . }}: {{ end }}{{ if eq $labels.code "turned_off" }}Ringfence is off, so gateways protect nothing.{{ end }}{{ if eq $labels.code "gateway_retired" }}A gateway has retired, and fences no pods.{{ end }}'
          description: '{{ if eq $labels.code "turned_off" }}To turn it on, run `kubectl ringfence on`.{{ end }}{{ if eq $labels.code "gateway_retired" }}To undo that, restart its pod.{{ end }}'
          runbook_url: docs/oncall/findings.md#ringfenceoff
      - alert: RingfenceKernelDrops
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"kernel_drops"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"kernel_drops"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A fence or its node lacks a kernel resource."
          description: Run `ringfence status` for the details. Raise the limit that the message names.
          runbook_url: docs/oncall/findings.md#ringfencekerneldrops
      - alert: RingfenceNodeSilent
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"node_silent"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"node_silent"})
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A node's gateway is not responding to the leader, so the ring cannot advance."
          description: Run `ringfence status` for the details. Check the node, its gateway's log, and that gateways can reach each other's admin port.
          runbook_url: docs/oncall/findings.md#ringfencenodesilent
      - alert: RingfencePortNotFenced
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"gossip_past_fence|gossip_port_differs|peer_port_not_fenced|port_not_fenced"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"gossip_past_fence|gossip_port_differs|peer_port_not_fenced|port_not_fenced"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: {{ if eq $labels.code \"gossip_past_fence\" }}Gossip bypasses the fence: the app advertises its own port, or runs as the wrong user.{{ end }}{{ if eq $labels.code \"gossip_port_differs\" }}The app gossips on another port than its pod declares.{{ end }}{{ if eq $labels.code \"peer_port_not_fenced\" }}Connections to a member's port bypass the sender's fence.{{ end }}{{ if eq $labels.code \"port_not_fenced\" }}Gossip uses an unfenced port, so rings can merge through it.{{ end }}"
          description: Run `ringfence status` for the details. {{ if eq $labels.code "gossip_past_fence" }}Advertise the fence's port, or correct `transparent.host.user`.{{ end }}{{ if eq $labels.code "gossip_port_differs" }}Set the pod annotation `ringfence.dev/port`.{{ end }}{{ if eq $labels.code "peer_port_not_fenced" }}Add the port to the sender's `transparent.peerPorts`.{{ end }}{{ if eq $labels.code "port_not_fenced" }}Use the fenced port, or add the other to `transparent.peerPorts`. If a service mesh intercepts it, see `ringfence status`.{{ end }}
          runbook_url: docs/oncall/findings.md#ringfenceportnotfenced
      - alert: RingfenceMemberUnreachable
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"member_unreachable"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"member_unreachable"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A member is running, but TCP connections to its gossip port fail. It misses updates, and may be declared dead."
          description: "Run `ringfence status` for the details. Check NetworkPolicies, security groups and firewalls: open the gossip port for TCP and UDP in both directions."
          runbook_url: docs/oncall/findings.md#ringfencememberunreachable
      - alert: RingfenceWrongInstanceAddress
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"wrong_instance_address"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"wrong_instance_address"})
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: An instance registered a wrong address in a hash ring, such as 127.0.0.1, so requests to it fail."
          description: Run `ringfence status` for the details. Set the app's instance_addr to the address of its pod or host, or correct its instance_interface_names.
          runbook_url: docs/oncall/findings.md#ringfencewronginstanceaddress
      - alert: RingfenceDuplicateInstanceId
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"duplicate_instance_id"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"duplicate_instance_id"})
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: Several members use the same instance ID, and keep overwriting each other's hash ring entry."
          description: Run `ringfence status` for the details. Check that they belong to this cluster, and give each its own instance ID (by default, the host name).
          runbook_url: docs/oncall/findings.md#ringfenceduplicateinstanceid
      - alert: RingfencePartitionWithoutOwner
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"partition_without_owner"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"partition_without_owner"})
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A partition in a partition ring has no live owner, so queries for recent data fail."
          description: Run `ringfence status` for the details. Start the ingester or live-store that owns the partition, for example by scaling the StatefulSet back up.
          runbook_url: docs/oncall/findings.md#ringfencepartitionwithoutowner
      - alert: RingfenceDeadInstance
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"dead_instance"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"dead_instance"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A hash ring instance has no live member and no heartbeat. It can block writes and rollouts."
          description: Run `ringfence status` for the details. Restart its pod, or forget the instance with the command that `ringfence check` prints.
          runbook_url: docs/oncall/findings.md#ringfencedeadinstance
      - alert: RingfenceUdpBlocked
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"udp_blocked"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"udp_blocked"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: UDP between members is lost while TCP works, so updates spread only with the next push/pull."
          description: Run `ringfence status` for the details. Open the gossip port for UDP in both directions, in firewalls, security groups and NetworkPolicies.
          runbook_url: docs/oncall/findings.md#ringfenceudpblocked
      - alert: RingfenceMemberFlapping
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"member_flapping"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"member_flapping"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A member is repeatedly marked suspect and then recovers, because pings or acks are lost or late."
          description: Run `ringfence status` for the details. Check the member and the peers that suspect it for a one-way firewall or NetworkPolicy, packet loss, CPU throttling and restarts.
          runbook_url: docs/oncall/findings.md#ringfencememberflapping
      - alert: RingfenceNotGossip
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"not_gossip"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"not_gossip"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The traffic on the fenced port is not memberlist gossip. For example, Alloy gossips over HTTP/2."
          description: Run `ringfence status` for the details. Move the fence to the app's memberlist port, or remove it. At accept or higher, it rejects this traffic.
          runbook_url: docs/oncall/findings.md#ringfencenotgossip
      - alert: RingfenceJoinRejected
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"join_rejected"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"join_rejected"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The app tries to join another release, or an address outside the allowlist."
          description: Run `ringfence status` for the details. Allow the join as the message says, or correct the app's join addresses.
          runbook_url: docs/oncall/findings.md#ringfencejoinrejected
      - alert: RingfenceSeveralRings
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"several_rings"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"several_rings"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The pods with this ring name may form several rings. The fences do not isolate those rings from each other."
          description: Run `ringfence status` for the details. Give each ring a unique name with the annotation `ringfence.dev/cluster`.
          runbook_url: docs/oncall/findings.md#ringfenceseveralrings
      - alert: RingfenceMembersUnknown
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"members_unknown"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"members_unknown"})
          )
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The fences cannot read the member list, so they cannot detect a merge."
          description: Run `ringfence status` for the details. Give the fences the ring's keys or certificates, and leave inspection on. Ignore this for a single-member ring.
          runbook_url: docs/oncall/findings.md#ringfencemembersunknown
      - alert: RingfenceOutsideOfRules
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"outside_rules"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"outside_rules"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: Some members or hash ring instances are not on the allowlist."
          description: Run `ringfence status` for the details. If they are yours, add them to `admit`.
          runbook_url: docs/oncall/findings.md#ringfenceoutsideofrules
      - alert: RingfenceMembersBehindNat
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"members_behind_nat"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"members_behind_nat"})
          )
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: Members advertise a NAT or host port address that is not on the allowlist."
          description: Run `ringfence status` for the details. To reach accept, add the members' advertised addresses and source addresses to admit.cidrs.
          runbook_url: docs/oncall/findings.md#ringfencemembersbehindnat
      - alert: RingfenceIsolationUnproven
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"no_identity_rules|still_looking|members_unproven|members_missing|instances_without_member|pods_unreported"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"no_identity_rules|still_looking|members_unproven|members_missing|instances_without_member|pods_unreported"})
          )
        for: 1h
        labels:
          severity: info
        annotations:
          summary: 'Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: {{ if eq $labels.code "no_identity_rules" }}The ring has no allowlist, and some members have neither the cluster label nor a fence.{{ end }}{{ if eq $labels.code "still_looking" }}The fences have not discovered the members yet.{{ end }}{{ if eq $labels.code "members_unproven" }}Some members have neither the cluster label nor a fence.{{ end }}{{ if eq $labels.code "members_missing" }}Expected members are missing from the ring. This is normal during a rollout.{{ end }}{{ if eq $labels.code "instances_without_member" }}Some hash ring instances have no live member. This is normal during a rollout.{{ end }}{{ if eq $labels.code "pods_unreported" }}Some pods have no fence, or their fence has not reported yet.{{ end }}'
          description: "Run `ringfence status` for the details. {{ if eq $labels.code \"no_identity_rules\" }}Configure an allowlist: admit.dns, admit.pods, admit.cidrs or admit.names.{{ end }}{{ if eq $labels.code \"still_looking\" }}If this persists, check that the app has joined another member.{{ end }}{{ if eq $labels.code \"members_unproven\" }}Give every member a fence.{{ end }}{{ if eq $labels.code \"members_missing\" }}If members stay missing, check that their apps are running.{{ end }}{{ if eq $labels.code \"instances_without_member\" }}If they are permanently gone, forget them on the app's ring page.{{ end }}{{ if eq $labels.code \"pods_unreported\" }}Run `ringfence status` in the gateway on the pod's node to see why.{{ end }}"
          runbook_url: docs/oncall/findings.md#ringfenceisolationunproven
      - alert: RingfenceRingWithoutFence
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"no_fence"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"no_fence"})
          )
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: No pod of the ring has a fence."
          description: Run `ringfence status` for the details. Run `ringfence status` in the gateway on the pod's node to see why.
          runbook_url: docs/oncall/findings.md#ringfenceringwithoutfence
      - alert: RingfenceNothingFenced
        expr: max by (cluster, ring, code) (ringfence_finding{code=~"nothing_fenced"})
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "{{ with $labels.cluster }}In {{ . }}: {{ end }}This process runs no fences, and knows of no rings on other nodes."
          description: Run `ringfence gateway --dry-run` to list the pods that gateways select.
          runbook_url: docs/oncall/findings.md#ringfencenothingfenced
      - alert: RingfenceRingStalled
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"spec_refused|kernel_unsupported|held_down"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"spec_refused|kernel_unsupported|held_down"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: {{ if eq $labels.code \"spec_refused\" }}The GossipRing's spec is invalid.{{ end }}{{ if eq $labels.code \"kernel_unsupported\" }}A node's kernel lacks an nftables module, so its pods have no fence and the ring cannot advance.{{ end }}{{ if eq $labels.code \"held_down\" }}Someone manually lowered the ring below its configured stage.{{ end }}"
          description: Run `ringfence status` for the details. {{ if eq $labels.code "spec_refused" }}Correct the spec.{{ end }}{{ if eq $labels.code "kernel_unsupported" }}Load the module, or move the pods to another OS image.{{ end }}{{ if eq $labels.code "held_down" }}Advance it with `ringfence stage --fleet`, or configure the lower stage.{{ end }}
          runbook_url: docs/oncall/findings.md#ringfenceringstalled
      - alert: RingfenceStagesApart
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"stages_apart"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"stages_apart"})
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The ring's fences are more than one stage apart, so they drop each other's gossip."
          description: Run `ringfence status` for the details. Remove the stage annotations from the ring's pods, or turn off filtering with `ringfence stage observe --fleet --force`.
          runbook_url: docs/oncall/findings.md#ringfencestagesapart
      - alert: RingfenceGatewayPending
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"gateway_pending"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"gateway_pending"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A node's gateway cannot be scheduled."
          description: Run `ringfence status` for the details. Free up capacity on the node, or lower the chart's `resources.requests`.
          runbook_url: docs/oncall/findings.md#ringfencegatewaypending
      - alert: RingfencePodsNotListed
        expr: max by (cluster, ring, code) (ringfence_finding{code=~"pods_not_listed"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.cluster }}In {{ . }}: {{ end }}The gateway has not received the pod list from the API server, so it runs no fences."
          description: Check the gateway's RBAC permissions and its connection to the API server.
          runbook_url: docs/oncall/findings.md#ringfencepodsnotlisted
      - alert: RingfenceStateNotSaved
        expr: max by (cluster, ring, code) (ringfence_finding{code=~"state_not_saved"})
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.cluster }}In {{ . }}: {{ end }}The state file cannot be written, so a fence may restart at a different stage."
          description: Make the directory of `stateFile` writable.
          runbook_url: docs/oncall/findings.md#ringfencestatenotsaved
      - alert: RingfenceGatewayUnconfined
        expr: max by (cluster, ring, code) (ringfence_finding{code=~"gateway_unconfined"})
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.cluster }}In {{ . }}: {{ end }}A gateway has no seccomp filter, which endangers its node."
          description: "`ringfence status` shows the cause."
          runbook_url: docs/oncall/findings.md#ringfencegatewayunconfined
      - alert: RingfenceWebhookCertificateExpires
        expr: max by (cluster, ring, code) (ringfence_finding{code=~"webhook_certificate_expires"})
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.cluster }}In {{ . }}: {{ end }}The webhook's certificate expires within a week. The API server cannot call the webhook after that."
          description: Renew the certificate. No restart is needed.
          runbook_url: docs/oncall/findings.md#ringfencewebhookcertificateexpires
      - alert: RingfenceKeysUnreadable
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"keys_unreadable"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"keys_unreadable"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A key file cannot be read, so the previous keys stay in use."
          description: Run `ringfence status` for the details. Correct the file before the process restarts.
          runbook_url: docs/oncall/findings.md#ringfencekeysunreadable
      - alert: RingfenceAppLabelDiffers
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"app_label_differs"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"app_label_differs"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The cluster label that an app sends does not match its fence's settings."
          description: Run `ringfence status` for the details. Correct `app.sends`, or the app's cluster label.
          runbook_url: docs/oncall/findings.md#ringfenceapplabeldiffers
      - alert: RingfenceJoinPending
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"join_vetoed|join_needs_keys"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"join_vetoed|join_needs_keys"})
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: {{ if eq $labels.code "join_vetoed" }}A failed join is not retried, because a member or hash ring instance seems foreign.{{ end }}{{ if eq $labels.code "join_needs_keys" }}A join failed, and the fence needs the gossip keys to retry it.{{ end }}'
          description: Run `ringfence status` for the details. {{ if eq $labels.code "join_vetoed" }}If it is yours, add it to the allowlist. Otherwise, turn on quarantine, or forget the instance on the app's ring page.{{ end }}{{ if eq $labels.code "join_needs_keys" }}Give the fence the keys (encryption.keyFiles), or make the app join again.{{ end }}
          runbook_url: docs/oncall/findings.md#ringfencejoinpending
      - alert: RingfenceNoLeader
        expr: max by (cluster, ring, code) (ringfence_finding{code=~"no_leader"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.cluster }}In {{ . }}: {{ end }}The gateways have no leader, so each node decides independently and GossipRings are not updated."
          description: Check the CRD, the gateways' RBAC permissions, the write token and the API server.
          runbook_url: docs/oncall/findings.md#ringfencenoleader
      - alert: RingfenceMetOtherRing
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"met_other_ring"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"met_other_ring"})
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: A member exchanged gossip with another ring. If that ring has no fences, it may keep sending data to your instances."
          description: Run `ringfence status` for the details. Find your instances in that ring with `ringfence check`, and forget them there. To prevent this, keep `webhook.awaitGateway` on.
          runbook_url: docs/oncall/findings.md#ringfencemetotherring
      - alert: RingfenceStateNearLimit
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"state_near_limit"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"state_near_limit"})
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: The app's state, such as Alertmanager's silences, is above 75% of a size limit. Above the limit, new members cannot join at accept or higher."
          description: Run `ringfence status` for the details. Raise the listed limit, such as `limits.userStateBytes`, on every fence.
          runbook_url: docs/oncall/findings.md#ringfencestatenearlimit
      - alert: RingfenceForeignPartitionOwners
        expr: |-
          (
            max by (cluster, ring, code) (ringfence_finding{code=~"foreign_partition_owners"})
          ) * on (cluster, ring) group_left (ring_namespace) ring:ringfence_ring_info:group
          or ignoring (ring_namespace) (
            max by (cluster, ring, code) (ringfence_finding{code=~"foreign_partition_owners"})
          )
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}: Ingesters of another cluster own partitions, and can receive queries while the rings are merged."
          description: Run `ringfence status` for the details. Separate the rings. The foreign ingesters stay registered, so check that one of your ingesters also owns each partition.
          runbook_url: docs/oncall/findings.md#ringfenceforeignpartitionowners
