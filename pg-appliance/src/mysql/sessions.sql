select id, user, db as `database`, time as seconds, state, left(info, 200) as query from information_schema.processlist
where user regexp '^u[0-9]+$' and command <> 'Sleep'
order by time desc limit 200
