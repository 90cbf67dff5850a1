-- leasehold.error_fingerprint: computes the fingerprint that groups similar errors. It only runs on failures, so it adds no cost
-- to successful jobs. Internal.
--
-- An error with a specific code is grouped by that code:
-- - Inside a step, the fingerprint is "<code>@<hash>". The hash has 8 hex digits, and comes from the step's name with any ids
--   masked.
-- - Outside a step, the result is null, and the code itself serves as the fingerprint.
-- - If a job waits for code, the hash comes from the message, which names its two steps or its field.
--
-- Any other error gets a hash of 12 hex digits, so that leasehold.stats never contains message text. The hash covers the error's
-- name, the app function that threw it, and normalised forms of its message, root cause and step name (p_step).
-- Example: select leasehold.error_fingerprint('{"code": "unknown", "message": "Gateway answered 401 for cus_4711"}');
create or replace function leasehold.error_fingerprint(p_error jsonb, p_step text default null) returns text
language plpgsql
stable
as $$
declare
  v_key text;
  v_known constant text := coalesce(current_setting('leasehold.fingerprints', true), '');
  v_fingerprint text;
begin
  if leasehold.waits_for_code(p_error ->> 'code') then
    p_step := split_part(p_error ->> 'message', '. ', 1);
  end if;
  if (p_error ->> 'code' in ('handler_error', 'unknown')) is not true then
    return (p_error ->> 'code') || '@' || lpad(leasehold.step_kind(p_step), 8, '0');
  end if;
  -- The patterns cost as much as the rest of a failure. The failures of a batch mostly share a few errors, and a death needs its
  -- fingerprint twice. So the transaction remembers about 30 recent ones, each as " <hash of the input>=<fingerprint>".
  v_key := ' ' || jsonb_hash_extended(jsonb_build_array(p_error, p_step), 0)::text || '=';
  v_fingerprint := left(split_part(v_known, v_key, 2), 12);
  if length(v_fingerprint) < 12 then
    v_fingerprint := left(encode(sha256(convert_to(concat_ws(
      e'\n', p_error ->> 'name', leasehold.message_kind(p_error ->> 'message'), leasehold.message_kind(leasehold.root_cause(p_error)),
      leasehold.app_function(p_error ->> 'stack'), leasehold.step_kind(p_step)
    ), 'utf8')), 'hex'), 12);
    perform set_config('leasehold.fingerprints', left(v_key || v_fingerprint || v_known, 1000), true);
  end if;
  return v_fingerprint;
end
$$;

-- leasehold.waits_for_code: returns whether a job that was declined with this error code waits for
-- other code. The error's message then gives the reason, and is shown as a problem. Internal.
--   step_not_reached  the replay didn't reach a stored step (see shared/steps/branch-guard.ts)
--   unknown_field     newer code gave the payload a field that the worker's schema lacks
create or replace function leasehold.waits_for_code(p_code text) returns boolean
language sql
immutable
parallel safe
return p_code in ('step_not_reached', 'unknown_field');

-- leasehold.error_matches: returns true if a fingerprint matches a filter. A bare error code matches that code in any step.
-- Internal.
create or replace function leasehold.error_matches(p_fingerprint text, p_filter text) returns boolean
language sql
immutable
as $$
  select p_fingerprint = p_filter or left(p_fingerprint, -8) = p_filter || '@'
$$;

-- leasehold.app_function: returns the name of the app's topmost function in a JavaScript stack trace, or null. It skips library
-- and runtime frames, using the same rules as shared/jobs/read-error.ts. Internal.
-- The result must be stable across builds, so it leaves out:
-- - the file, line and class
-- - suffixes, as in "send2" or "send$1"
-- - names of up to three characters, which may be minified
create or replace function leasehold.app_function(p_stack text) returns text
language plpgsql
immutable
strict
as $$
declare
  v_line text collate "C";
begin
  foreach v_line in array string_to_array(p_stack, e'\n') loop
    continue when v_line !~ e'^\\s+at .*:[0-9]+:[0-9]+\\)?$'
      or v_line ~ e'node_modules[\\\\/]|[ (](?:node|ext|native|cloudflare(?:-internal)?):|[\\\\/]npm[\\\\/]|/var/runtime/';
    v_line := rtrim(split_part(substring(v_line from e'^\\s+at (?:async |new )?(\\S+) [[(]'), '.', -1), '0123456789$');
    return case when length(v_line) > 3 and v_line <> '<anonymous>' then v_line end;
  end loop;
  return null;
end
$$;

-- leasehold.root_cause: returns the message of an error's innermost cause. Without a cause, it uses the first error in an
-- AggregateError. This tells errors apart that have the same generic message, such as "fetch failed". The result is null if there
-- is no cause, or if the error's own message already includes it. Internal.
create or replace function leasehold.root_cause(p_error jsonb) returns text
language sql
immutable
as $$
  select case when strpos(p_error ->> 'message', coalesce(p_error #>> '{causes,-1,message}', p_error #>> '{errors,0,message}')) = 0
    then coalesce(p_error #>> '{causes,-1,message}', p_error #>> '{errors,0,message}') end
$$;

-- leasehold.message_kind: normalises an error message to its constant words, plus the names and numbers that identify what went
-- wrong. For example, it keeps an HTTP status, because a 401 calls for a new API key, while a 503 only needs a retry. Internal.
create or replace function leasehold.message_kind(p_message text) returns text
language plpgsql
stable
strict
as $$
declare
  -- Cut off the parameter values that Drizzle appends, unquoted, when a query fails.
  v_message text collate "C" := split_part(p_message, e'\nparams: ', 1);
  v_words text;
begin
  -- Remove quoted text. An apostrophe inside a word doesn't count as a quote.
  v_words := leasehold.constant_words(
    regexp_replace(v_message, e'"(?:[^"\\\\]|\\\\.)*"|`[^`]*`|“[^”]*”|‘[^’]*’|(?:^|\\W)''(?:[^'']|''\\w)*''(?!\\w)', ' ', 'g')
  );
  if v_words = '' then
    -- The whole message was quoted text, as in a JSON response, so use the words inside the quotes.
    v_words := leasehold.constant_words(translate(v_message, '"', ' '));
  end if;
  return concat_ws(
    e'\n', v_words,
    -- Keep constraint, table and column names from Postgres errors, and the reason from a JSON response.
    (
      select leasehold.constant_words(string_agg(m.found[1], ' ' order by m.place))
      from regexp_matches(
        v_message, e'(?:constraint |relation |column |"(?:code|error|type|reason|message|detail)": ?)"([^"''`\\\\]*)', 'g'
      ) with ordinality m (found, place)
    ),
    -- Keep property and module names from Node errors. Property names are normalised too, because they may be ids.
    leasehold.constant_words(substring(v_message from e'(?:\\((?:reading|setting|evaluating)|property) [''"]([^''"]+)')),
    substring(v_message from e'Cannot find (?:module|package) [''"]([@a-z][^''":]*)[''"]'),
    -- Keep the host name or port, which identify the service that is down. Its IP address may change, so we ignore that.
    substring(v_message from e'getaddrinfo E[A-Z_]+ (\\S+)'),
    substring(v_message from e'connect E[A-Z]+ \\S*:([0-9]+)'),
    -- Keep exit codes, and error numbers from third-party APIs and mail servers.
    substring(regexp_replace(lower(v_message), '(?:zip|postal|area|promo|coupon|discount|product|verification) code', '', 'g')
      from e'\\m(?:(?:code|errno|status|signal|smtp|exited with)[ :=("#]{1,3}|error [(#]?)(-?[0-9]{1,5})(?![.,:-]?\\w)'),
    substring(v_message from e'\\m([45][0-9][0-9])[ -][45]\\.[0-9]\\.[0-9]'),
    coalesce(
      substring(v_message from e'^([45][0-2][0-9]):? (?:[A-Z{]|status)'),
      substring(v_message from e'[ (]([45][0-2][0-9])[ ):-]{1,3}[{<]'),
      substring(v_message from
        e'(?i)(?:status|code|http(?:/[0-9.]+)?|error|answered|returned|responded|response|got|received|failed|api|(?:failed|responded) with)'
        || e'[ :=("]{1,3}([45][0-2][0-9])(?![.,-]?\\w)')
    )
  );
end
$$;

-- leasehold.constant_words: strips the parts of a message that vary from job to job, and returns the remaining words in lower
-- case. Internal.
create or replace function leasehold.constant_words(p_message text) returns text
language sql
immutable
as $$
  select left(btrim(regexp_replace(lower(regexp_replace(
    p_message collate "C",
    -- Strip amounts with a currency or unit, and the names of weekdays and months.
    e'\\S*[0-9]\\S* (?:[A-Z]{3}|ms|s|min|h|[kKMG]i?B)\\M|\\m(?:USD|EUR|GBP|CHF|JPY|CAD|AUD)\\M'
    || e'|\\m(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\\M'
    -- Strip words that contain a digit, masked keys, email addresses, URLs, hosts, paths, and values after "=".
    || e'|\\S*(?:[0-9@]|[*]{3}|://|::|\\.(?:com|net|org|io|dev|app|internal|local)\\M)\\S*|(?:^|\\s)/\\S+|=\\S+'
    -- Strip file names, but keep the method name in "response.json is not a function".
    || e'|\\S+\\.(?:mov|avi|mkv|webm|wav|ogg|flac|jpe?g|png|gif|webp|avif|heic|svg|tiff?|pdf|docx?|xlsx?|pptx?|[ct]sv|txt|md|xml|html?'
    || e'|jsonl?|ya?ml|zip|gz|tar|tmp|[cm]?js|MOV|AVI|WAV|JPE?G|PNG|HEIC|PDF|CSV|TXT|XML|ZIP)\\M(?! is not a function)'
    -- Strip ids that happen to contain no digit, such as cus_NffrFeUf, hex strings and random letters.
    || e'|\\S*(?:[a-z]_[a-z]*[A-Z]|[a-f]{8}|(?:[a-z]{1,3}[A-Z]+){4})\\S*',
    ' ', 'g'
  )), e'(?:[\\x01-\\x40\\x5b-\\x60\\x7b-\\x7f]|€|£|¥)+', ' ', 'g')), 1000)
$$;

-- leasehold.step_kind: returns a key that groups the steps created at the same place in the code. The key is the step name with
-- any ids masked, and it is hashed because names may contain personal data. Internal.
create or replace function leasehold.step_kind(p_name text) returns text
language sql
immutable
as $$
  select to_hex(hashtext(leasehold.step_pattern(p_name)))
$$;

-- leasehold.step_pattern: replaces each part of a step name that looks like an id with "*". For example, "save/page-7" becomes
-- "save/page-*". Internal.
create or replace function leasehold.step_pattern(p_name text) returns text
language sql
immutable
as $$
  select regexp_replace(
    -- If a word merely ends in digits, like "uploadToS3", mask only the digits.
    regexp_replace(p_name collate "C", e'\\m((?![a-f]+[0-9])[a-z]{4,}(?:[A-Z][a-z]*)*)[0-9]+\\M', e'\\1*', 'g'),
    -- Mask URLs, email addresses, hosts and file names.
    e'[a-z]+://\\S*|[^ /:#_-]*(?:@[^ /:]*|\\.(?:com|net|org|io|jpe?g|png|pdf|docx?|xlsx?|csv|txt|zip|mov)\\M)'
    -- Mask hex strings, words that contain a digit, and random suffixes (as in cus_NffrFeUf). If the match is the start of a UUID
    -- or date, mask the rest of it too.
    || e'|(?:[^ /:#_-]*(?:[0-9]|[a-f]{8})|(?<=_)[a-z]*[A-Z]+[a-z]+[A-Z])[^ /:#_-]*(?:[_-]+(?:[^ /:#_-]*[0-9A-Z][^ /:#_-]*|(?:[a-f]{4})+\\M))*',
    '*', 'g'
  )
$$;
