# Prometheus alert rules for Redoubt. RedoubtDown expects "redoubt" in the name of the scrape job.
groups:
  - name: redoubt
    rules:
      - alert: RedoubtDown
        expr: up{job=~".*redoubt.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtdown

      - alert: RedoubtNotReady
        expr: redoubt_ready == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready. Its /readyz gives the reason."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtnotready

      - alert: RedoubtWritesHeld
        expr: redoubt_writes_held == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} holds or refuses writes: {{ $labels.reason }}."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtwritesheld

      - alert: RedoubtNoMaster
        expr: sum by (shard) (redoubt_master{shard!=""}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Group or shard {{ $labels.shard }} has no master."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtnomaster

      - alert: RedoubtSplitBrain
        expr: sum by (shard) (redoubt_master{shard!=""}) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Group or shard {{ $labels.shard }} has several masters."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtsplitbrain

      - alert: RedoubtReplicaLinkDown
        expr: redis_master_link_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no link to its master."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtreplicalinkdown

      - alert: RedoubtReplicaLagging
        expr: redis_connected_slave_lag_seconds{slave_state="online"} > 10 or redoubt_replica_lag_bytes{slave_state="online"} > 256 * 2^20
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.slave_ip }}:{{ $labels.slave_port }} is far behind."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtreplicalagging

      - alert: RedoubtNoQuorum
        # Shards have no sentinels. Their data nodes report a missing majority once they need it. A standby site has no votes.
        expr: >
          (min without (message) (redis_sentinel_master_ckquorum_status) == 0 unless on (instance) redoubt_group_standby == 1)
          or (redoubt_sync_problem{reason="no-voter-majority"} and on (instance) redis_cluster_enabled == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.instance }} could not authorize a failover of {{ or $labels.master_name $labels.shard }}.
            {{ or $labels.remedy "Run SENTINEL CKQUORUM." }}
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtnoquorum

      - alert: RedoubtFailover
        # Sentinels count a group's failovers. In a shard, each data node counts its own promotions.
        expr: >
          max without (instance, pod) (increase(redoubt_failovers_total[5m])) > 0
          or max without (instance, pod) (
            redoubt_master == 1
            and on (instance) increase(redoubt_role_changes_total{change="promoted"}[5m]) > 0
            and on (instance) redis_cluster_enabled == 1
            unless on (instance) redoubt_group_shard == 0
          )
        labels: { severity: info }
        annotations:
          summary: "{{ or $labels.master_name $labels.shard }} has a new master."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtfailover

      - alert: RedoubtFlapping
        # The subquery keeps the promotions of a member that is down now.
        expr: >
          max without (instance, pod) (increase(redoubt_failovers_total[30m])) > 3.5
          or sum by (job, shard) (increase((
            (redoubt_role_changes_total{change="promoted"} and on (instance) redis_cluster_enabled == 1)
            * on (job, instance) group_right group by (job, instance, shard) (redoubt_master)
          )[30m:15s])) > 3.5
        labels: { severity: warning }
        annotations:
          summary: "{{ or $labels.master_name $labels.shard }} changed its master more than three times in 30 minutes."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtflapping

      - alert: RedoubtSyncBlocked
        # A replica is also "blocked" while it catches up, so it speaks only for a shard without a master.
        # When a plain group loses its master and its majority together, only the verdict reports the block.
        expr: >
          (redoubt_sync_problem{state="blocked"} and on (instance) redoubt_master == 1)
          or redoubt_sentinel_sync_problem
          or (redoubt_sync_problem{state="blocked"} and on (instance) redis_cluster_enabled == 1 unless on (shard) redoubt_master == 1)
          or (
            redoubt_sentinel_sync_mode == 1
            and on (instance) redoubt_group_finding{code="blocked"}
            and on (instance) redis_sentinel_master_status == 0
            unless on (instance) redoubt_sentinel_sync_problem
          )
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: 'Sync mode is blocked ({{ or $labels.reason "no master" }}). {{ or $labels.remedy "Run redoubt group status." }}'
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtsyncblocked

      - alert: RedoubtSingleCopy
        expr: redoubt_sync_state{state="degraded"} == 1 unless on (instance) redoubt_group_machines == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has the only in-sync copy."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtsinglecopy

      - alert: RedoubtPossibleDataLoss
        # The history is the shard's, because members change addresses. The inner range bridges a restart in which only an
        # empty member answers.
        expr: >
          max by (shard) (redoubt_sync_possible_loss_epoch)
          > min_over_time(max by (shard) (max_over_time(redoubt_sync_possible_loss_epoch[10m]))[1d:1m])
        labels: { severity: critical }
        annotations:
          summary: "Group or shard {{ $labels.shard }} resumed from a copy that may lack acknowledged writes."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtpossibledataloss

      - alert: RedoubtSlowCommits
        expr: rate(redoubt_sync_commit_seconds_sum[5m]) / rate(redoubt_sync_commit_seconds_count[5m]) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Commits on {{ $labels.instance }} take over 50 ms."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtslowcommits

      - alert: RedoubtClusterDown
        expr: redis_cluster_state == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reports the cluster as down."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtclusterdown

      - alert: RedoubtPersistenceFailing
        expr: redis_rdb_last_bgsave_status == 0 or redis_aof_last_write_status == 0 or redis_aof_last_bgrewrite_status == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its RDB or AOF."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtpersistencefailing

      - alert: RedoubtBackupStale
        expr: (redoubt_backup_age_seconds > 60 or redoubt_backup_age_seconds < 0) and on (instance) redoubt_master == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The backup of {{ $labels.instance }} has no recent restorable point. The follower's log says why."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtbackupstale

      - alert: RedoubtBackupGap
        expr: (redoubt_backup_last_gap_age_seconds >= 0) < 3600 and on (instance) redoubt_master == 1
        labels: { severity: warning }
        annotations:
          summary: "The backup of {{ $labels.instance }} has a new gap, whose moments cannot be restored."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtbackupgap

      - alert: RedoubtUsersDiffer
        expr: max by (shard) (redoubt_users_digest{shard!=""}) != min by (shard) (redoubt_users_digest)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The nodes of {{ $labels.shard }} have different ACL users. redoubt doctor names them."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtusersdiffer

      - alert: RedoubtSettingsDiffer
        expr: max by (shard) (redoubt_settings_digest{shard!=""}) != min by (shard) (redoubt_settings_digest)
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "The nodes of {{ $labels.shard }} have different settings. redoubt doctor names them."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtsettingsdiffer

      - alert: RedoubtChangesUnsaved
        expr: redoubt_users_unsaved + redoubt_settings_unsaved > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A restart of {{ $labels.instance }} would undo changes to its users or settings."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtchangesunsaved

      - alert: RedoubtCopiesDiffer
        expr: redoubt_group_differing_copies > 0
        labels: { severity: critical }
        annotations:
          summary: "The copies in the group of {{ $labels.instance }} differed. Run redoubt group verify."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtcopiesdiffer

      - alert: RedoubtStandbyBehind
        expr: max by (job, machine) (redoubt_group_finding{code="standby"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The standby machine {{ $labels.machine }} is down or over 5 s behind."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtstandbybehind

      - alert: RedoubtGroupNotOk
        expr: redoubt_group_ok == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The group of {{ $labels.instance }} may not survive a failure. redoubt group status says why."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtgroupnotok

      - alert: RedoubtGroupWarning
        # A group of one machine is that small on purpose. A machine that is down still counts.
        expr: >
          max by (job, code, machine) (
            redoubt_group_finding{level="warning",code!="standby"}
            unless (redoubt_group_finding{code="few-machines"} and on (instance) redoubt_group_machines == 1)
          ) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The group has the warning {{ $labels.code }}. redoubt group status names the remedy."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtgroupwarning

      - alert: RedoubtMemoryNearLimit
        expr: redis_memory_used_bytes / (redis_memory_max_bytes > 0) > 0.9 and on (instance) redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of maxmemory and evicts nothing."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtmemorynearlimit

      - alert: RedoubtQueueNotDraining
        # The queue has not been shorter than it was five minutes earlier, or a stream's group has read nothing since then:
        # trimming shortens a stream too. Without `instance`, the history outlives a failover.
        expr: >
          max by (job, namespace, shard, library, db, id, queue, group) (min_over_time(redoubt_queue_waiting_jobs[2m]))
          >= (max by (job, namespace, shard, library, db, id, queue, group) (max_over_time(redoubt_queue_waiting_jobs[2m] offset 5m)) > 0)
          or (
            max by (job, namespace, shard, library, db, id, queue, group) (min_over_time(redoubt_queue_waiting_jobs[2m])) > 0
            and max by (job, namespace, shard, library, db, id, queue, group) (max_over_time(redoubt_queue_waiting_jobs[2m] offset 5m)) > 0
            and max by (job, namespace, shard, library, db, id, queue, group) (max_over_time(redoubt_queue_stream_position[2m]))
            == max by (job, namespace, shard, library, db, id, queue, group) (max_over_time(redoubt_queue_stream_position[2m] offset 5m))
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.library }} queue {{ $labels.queue }} in {{ $labels.db }} has {{ $value }} waiting jobs, and is not draining."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtqueuenotdraining

      - alert: RedoubtClientsNearLimit
        expr: redis_connected_clients / redis_config_maxclients > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of maxclients."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtclientsnearlimit

      - alert: RedoubtRouterWithoutMaster
        expr: redoubt_router_master_up == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Router {{ $labels.instance }} has no master."
          runbook_url: file:///usr/share/doc/redoubt/docs/guide/runbook.md#redoubtrouterwithoutmaster
