select lower(variable_name) as name, variable_value as value from information_schema.global_status
where variable_name in ('threads_connected', 'threads_running', 'questions', 'slow_queries', 'memory_used',
  'innodb_buffer_pool_read_requests', 'innodb_buffer_pool_reads', 'innodb_deadlocks', 'innodb_row_lock_waits')
order by 1
