# Rules for Prometheus, explained in docs/monitoring.md. `npm run docs` writes them from scripts/monitoring.
groups:
  - name: ringfence
    rules:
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
        expr: sum by (cluster, ring) (ring:ringfence_members_belonging:max{belongs="foreign"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Members of another cluster are alive in ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}.
          description: Data may reach the wrong cluster. Run `ringfence status` to see who they are and who brought them, then split the rings with admission rules and quarantine.
          runbook_url: docs/monitoring.md#ringfenceringsmerged
      - alert: RingfenceForeignInstances
        expr: |-
          ring:ringfence_foreign_instances:max > 0
          unless (sum by (cluster, ring) (ring:ringfence_members_belonging:max{belongs="foreign"}) > 0)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Instances of another cluster are in the dskit rings of {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}.
          description: Data may reach the wrong cluster. Run `ringfence status` to see them, then turn quarantine on, or forget them on the app's ring page.
          runbook_url: docs/monitoring.md#ringfenceforeigninstances
      - alert: RingfenceRingSplit
        expr: ring:ringfence_split_members:max > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} is split.
          description: Listed members run, and do not gossip with the others. Run `ringfence status` to see the halves, and `ringfence rejoin` to join them without a restart.
          runbook_url: docs/monitoring.md#ringfenceringsplit
      - alert: RingfenceMergeSuspected
        expr: |-
          (
            ring:ringfence_merge_suspects:max > 0
            or ring:ringfence_merge_warnings:max > 0
          )
          unless (sum by (cluster, ring) (ring:ringfence_members_belonging:max{belongs="foreign"}) > 0)
          unless (ring:ringfence_foreign_instances:max > 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} has members or instances that do not look like its own.
          description: Run `ringfence status` to see who they are. If they are yours, add them to `admit`; if not, split the rings.
          runbook_url: docs/monitoring.md#ringfencemergesuspected
      - alert: RingfenceForeignerKnocking
        expr: sum by (cluster, ring) (increase(ringfence_knocks_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A foreign sender keeps sending gossip to ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}.
          description: Fences reject these frames, except at observe. Run `ringfence status` to see the sender. If it is yours, admit it or give it a fence; if not, make its cluster forget the address.
          runbook_url: docs/monitoring.md#ringfenceforeignerknocking
      - alert: RingfenceNotProtected
        expr: sum by (cluster, ring) (ring:ringfence_stage:sum{stage!="enforce"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} is not protected yet.
          description: Fences below enforce let unlabelled frames in, and at observe all frames. Run `ringfence status --fleet` to see which members block the next stage.
          runbook_url: docs/monitoring.md#ringfencenotprotected
      - alert: RingfenceSafeToAdvance
        expr: |-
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
        for: 10m
        labels:
          severity: info
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} can safely advance to {{ $labels.to }}.
          description: "Every fence that has this step to take calls it safe. Run `ringfence stage {{ $labels.to }}` at each of them (at a gateway with `--ring`), or set `stage: auto`."
          runbook_url: docs/monitoring.md#ringfencesafetoadvance
      - alert: RingfenceFenceWithoutApp
        expr: |-
          ringfence_fences > (
            ringfence_app_up{fence=""}
            or ringfence_app_up
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A fence of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} does not reach its app, at {{ or $labels.pod $labels.instance }}{{ with $labels.node }} on {{ . }}{{ end }}.
          description: That member is out of the ring. Run `ringfence status` there to see which app it is, and check that it runs and listens on the gossip port.
          runbook_url: docs/monitoring.md#ringfencefencewithoutapp
      - alert: RingfenceAppWithoutFence
        expr: |-
          sum by (cluster, ring) (ring:ringfence_members:max{state="alive"}) - sum by (cluster, ring) (ringfence_fences) > 0
          unless (sum by (cluster, ring) (ring:ringfence_members_belonging:max{belongs="foreign"}) > 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} has more living members than fences.
          description: Foreigners can enter through a member without a fence. Run `ringfence status --fleet` to find it. If all have a fence, Prometheus does not scrape them all.
          runbook_url: docs/monitoring.md#ringfenceappwithoutfence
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
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Ringfence does not answer at {{ or $labels.pod $labels.instance }}{{ with $labels.node }} on {{ . }}{{ end }}.
          description: If the process is down, its apps are cut off from their rings, or gossip unfenced. Read its log, and start it again.
          runbook_url: docs/monitoring.md#ringfencedown
      - alert: RingfenceWasAway
        expr: |-
          max by (cluster, ring) (
            ringfence_away_seconds{fence=""}
            or ringfence_away_seconds
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          ) > 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A fence of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} was down, frozen or short of CPU for more than 30 s within an hour.
          description: Run `ringfence status` to see for how long, and what the kernel passed unread and dropped meanwhile. Look for restarts, and for limits on memory and CPU.
          runbook_url: docs/monitoring.md#ringfencewasaway
      - alert: RingfencePodsWaiting
        expr: ringfence_gateway_pods{state="waiting"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Gateway {{ or $labels.pod $labels.instance }}{{ with $labels.node }} on {{ . }}{{ end }} has pods that wait for their fence.
          description: A pod normally gets its fence within a second. Run `ringfence status` there to see each pod and the cause.
          runbook_url: docs/monitoring.md#ringfencepodswaiting
      - alert: RingfenceKeysOpenNothing
        expr: ring:ringfence_gossip_keys_mismatch:sum > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Fences of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} have keys that decrypt none of its gossip.
          description: Gossip passes unread, so the shield, quarantine and merge alarms miss it. Run `ringfence status` to see whether the app or `encryption.keyFiles` lacks the ring's key.
          runbook_url: docs/monitoring.md#ringfencekeysopennothing
      - alert: RingfenceMemberKeyDiffers
        expr: ring:ringfence_members_key_mismatch:max > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member cannot join ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }}, because its gossip key differs.
          description: Run `ringfence status` to see its address, and give its app the ring's current key.
          runbook_url: docs/monitoring.md#ringfencememberkeydiffers
      - alert: RingfenceAdmissionStale
        expr: |-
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
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Fences of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} do not learn of new members.
          description: DNS or the API server fails, or a name lists nobody, so new members may be rejected. Run `ringfence status` to see the name and the error.
          runbook_url: docs/monitoring.md#ringfenceadmissionstale
      - alert: RingfenceReloadFailed
        expr: max by (cluster, ring) (ringfence_fences and on (cluster, namespace, pod, job, instance) ringfence_config_last_reload_successful == 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Fences of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} could not reload their configuration file.
          description: They run with their earlier settings. Run `ringfence status` to see why, and correct the file before they restart.
          runbook_url: docs/monitoring.md#ringfencereloadfailed
      - alert: RingfenceCertificateProblem
        expr: |-
          max by (cluster, ring) (
            ringfence_tls_problem{fence=""}
            or ringfence_tls_problem
              * on (cluster, namespace, pod, job, instance, fence) group_left (ring)
              group by (cluster, namespace, pod, job, instance, fence, ring) (ringfence_fences{fence!=""})
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A fence of ring {{ $labels.ring }}{{ with $labels.cluster }} in {{ . }}{{ end }} has a certificate that is unusable or expires within a day.
          description: Without a valid certificate its member is cut off. Run `ringfence status` to see the cause, and renew the files.
          runbook_url: docs/monitoring.md#ringfencecertificateproblem
