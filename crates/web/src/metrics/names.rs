//! The names that redis_exporter gives to plain fields of INFO and CLUSTER INFO, without the prefix `redis_`.

pub fn gauge(field: &str) -> Option<&str> {
    Some(match field {
        "active_defrag_hits" => "defrag_hits",
        "active_defrag_key_hits" => "defrag_key_hits",
        "active_defrag_key_misses" => "defrag_key_misses",
        "active_defrag_misses" => "defrag_misses",
        "allocator_active" => "allocator_active_bytes",
        "allocator_allocated" => "allocator_allocated_bytes",
        "allocator_resident" => "allocator_resident_bytes",
        "aof_base_size" => "aof_base_size_bytes",
        "aof_current_rewrite_time_sec" => "aof_current_rewrite_duration_sec",
        "aof_current_size" => "aof_current_size_bytes",
        "aof_last_cow_size" => "aof_last_cow_size_bytes",
        "aof_last_rewrite_time_sec" => "aof_last_rewrite_duration_sec",
        "client_recent_max_input_buffer" => "client_recent_max_input_buffer_bytes",
        "client_recent_max_output_buffer" => "client_recent_max_output_buffer_bytes",
        "cluster_stats_messages_received" => "cluster_messages_received_total",
        "cluster_stats_messages_sent" => "cluster_messages_sent_total",
        "expired_stale_perc" => "expired_stale_percentage",
        "expired_time_cap_reached_count" => "expired_time_cap_reached_total",
        "loading" => "loading_dump_file",
        "maxmemory" => "memory_max_bytes",
        "mem_not_counted_for_evict" => "mem_not_counted_for_eviction_bytes",
        "migrate_cached_sockets" => "migrate_cached_sockets_total",
        "rdb_current_bgsave_time_sec" => "rdb_current_bgsave_duration_sec",
        "rdb_last_bgsave_time_sec" => "rdb_last_bgsave_duration_sec",
        "rdb_last_cow_size" => "rdb_last_cow_size_bytes",
        "rdb_last_save_time" => "rdb_last_save_timestamp_seconds",
        "repl_backlog_active" => "repl_backlog_is_active",
        "repl_backlog_histlen" => "repl_backlog_history_bytes",
        "repl_backlog_size" => "replication_backlog_bytes",
        "sync_full" => "replica_resyncs_full",
        "sync_partial_err" => "replica_partial_resync_denied",
        "sync_partial_ok" => "replica_partial_resync_accepted",
        "total_system_memory" => "total_system_memory_bytes",
        "used_memory" => "memory_used_bytes",
        "used_memory_dataset" => "memory_used_dataset_bytes",
        "used_memory_lua" => "memory_used_lua_bytes",
        "used_memory_overhead" => "memory_used_overhead_bytes",
        "used_memory_peak" => "memory_used_peak_bytes",
        "used_memory_rss" => "memory_used_rss_bytes",
        "used_memory_scripts" => "memory_used_scripts_bytes",
        "used_memory_startup" => "memory_used_startup_bytes",
        "active_defrag_running"
        | "allocator_frag_bytes"
        | "allocator_frag_ratio"
        | "allocator_rss_bytes"
        | "allocator_rss_ratio"
        | "aof_buffer_length"
        | "aof_delayed_fsync"
        | "aof_enabled"
        | "aof_last_bgrewrite_status"
        | "aof_last_write_status"
        | "aof_pending_bio_fsync"
        | "aof_pending_rewrite"
        | "aof_rewrite_in_progress"
        | "aof_rewrite_scheduled"
        | "blocked_clients"
        | "clients_in_timeout_table"
        | "cluster_connections"
        | "cluster_current_epoch"
        | "cluster_enabled"
        | "cluster_known_nodes"
        | "cluster_my_epoch"
        | "cluster_size"
        | "cluster_slots_assigned"
        | "cluster_slots_fail"
        | "cluster_slots_ok"
        | "cluster_slots_pfail"
        | "cluster_state"
        | "connected_clients"
        | "connected_slaves"
        | "io_threads_active"
        | "lazyfree_pending_objects"
        | "master_repl_offset"
        | "mem_clients_normal"
        | "mem_clients_slaves"
        | "mem_fragmentation_bytes"
        | "mem_fragmentation_ratio"
        | "module_fork_in_progress"
        | "module_fork_last_cow_size"
        | "number_of_cached_scripts"
        | "process_id"
        | "pubsub_channels"
        | "pubsub_patterns"
        | "rdb_bgsave_in_progress"
        | "rdb_changes_since_last_save"
        | "rdb_last_bgsave_status"
        | "repl_backlog_first_byte_offset"
        | "second_repl_offset"
        | "sentinel_masters"
        | "sentinel_running_scripts"
        | "sentinel_scripts_queue_length"
        | "sentinel_simulate_failure_flags"
        | "sentinel_tilt"
        | "slave_expires_tracked_keys"
        | "slave_priority"
        | "tracking_clients"
        | "tracking_total_items"
        | "tracking_total_keys"
        | "tracking_total_prefixes"
        | "uptime_in_seconds" => field,
        _ => return None,
    })
}

pub fn counter(field: &str) -> Option<&'static str> {
    Some(match field {
        "acl_access_denied_auth" => "acl_access_denied_auth_total",
        "acl_access_denied_channel" => "acl_access_denied_channel_total",
        "acl_access_denied_cmd" => "acl_access_denied_cmd_total",
        "acl_access_denied_key" => "acl_access_denied_key_total",
        "dump_payload_sanitizations" => "dump_payload_sanitizations",
        "evicted_keys" => "evicted_keys_total",
        "expired_keys" => "expired_keys_total",
        "io_threaded_reads_processed" => "io_threaded_reads_processed",
        "io_threaded_writes_processed" => "io_threaded_writes_processed",
        "keyspace_hits" => "keyspace_hits_total",
        "keyspace_misses" => "keyspace_misses_total",
        "rejected_connections" => "rejected_connections_total",
        "total_commands_processed" => "commands_processed_total",
        "total_connections_received" => "connections_received_total",
        "total_error_replies" => "total_error_replies",
        "total_net_input_bytes" => "net_input_bytes_total",
        "total_net_output_bytes" => "net_output_bytes_total",
        "total_net_repl_input_bytes" => "net_repl_input_bytes_total",
        "total_net_repl_output_bytes" => "net_repl_output_bytes_total",
        "total_reads_processed" => "total_reads_processed",
        "total_writes_processed" => "total_writes_processed",
        "unexpected_error_replies" => "unexpected_error_replies",
        "used_cpu_sys" => "cpu_sys_seconds_total",
        "used_cpu_sys_children" => "cpu_sys_children_seconds_total",
        "used_cpu_user" => "cpu_user_seconds_total",
        "used_cpu_user_children" => "cpu_user_children_seconds_total",
        _ => return None,
    })
}
