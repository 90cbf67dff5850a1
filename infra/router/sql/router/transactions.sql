-- A call through the shard router commits at once in its database, even if the caller rolls back afterwards.
create or replace function leasehold_router.reject_transaction(p_queue text)
returns void language plpgsql as $$
begin
  raise using errcode = 'LH0F1', message = format(
    'A call through the shard router cannot commit with your transaction. Connect directly to the database "%s"%s, and run the transaction there.',
    leasehold_router.database_of(p_queue), ', where the queue "' || p_queue || '" lives'
  ), hint = 'To add a job or an event outside of a transaction, end the statement with the comment /* autocommit */.';
end $$;

-- A function cannot tell whether its caller has opened a transaction. So the caller must state that it has not.
create or replace function leasehold_router.require_autocommit(p_queue text)
returns void language plpgsql as $$
begin
  if pg_trigger_depth() > 0 or (rtrim(current_query(), e'; \t\r\n') like '%/* autocommit */') is not true then
    perform leasehold_router.reject_transaction(p_queue);
  end if;
end $$;

-- People change jobs and schedules outside of transactions, and need no comment. The package marks its calls inside of one.
create or replace function leasehold_router.reject_marked_transaction(p_queue text)
returns void language plpgsql as $$
begin
  if current_query() like '%/* in transaction */%' then
    perform leasehold_router.reject_transaction(p_queue);
  end if;
end $$;
