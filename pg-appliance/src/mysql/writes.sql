select sum(variable_value) from information_schema.global_status
where variable_name in ('HANDLER_WRITE', 'HANDLER_UPDATE', 'HANDLER_DELETE', 'COM_TRUNCATE', 'COM_DROP_TABLE', 'COM_DROP_DB',
    'COM_ALTER_TABLE', 'COM_CREATE_TABLE', 'COM_RENAME_TABLE')
