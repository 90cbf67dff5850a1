-- leasehold.error_fingerprint: what errors of one kind have in common. Only a failure pays for this. Internal.
--
-- For an error with a code of its own, it is that code, "@" and 8 hex digits for the kind of its step. Outside of a step, the result
-- is null for such an error, and the code serves as the fingerprint. Other errors get 12 hex digits.
--
-- Those digits are a hash of the error's name, the app's function that threw it, and the kinds of its message, its root cause and
-- its step (p_step). So leasehold.stats never holds the text of a message.
-- Example: select leasehold.error_fingerprint('{"code": "unknown", "message": "Gateway answered 401 for cus_4711"}');
create or replace function leasehold.error_fingerprint(p_error jsonb, p_step text default null) returns text
language plpgsql
stable
as $$
begin
  if (p_error ->> 'code' in ('handler_error', 'unknown')) is not true then
    return (p_error ->> 'code') || '@' || lpad(leasehold.step_kind(p_step), 8, '0');
  end if;
  return left(encode(sha256(convert_to(concat_ws(
    e'\n', p_error ->> 'name', leasehold.message_kind(p_error ->> 'message'), leasehold.message_kind(leasehold.root_cause(p_error)),
    leasehold.app_function(p_error ->> 'stack'), leasehold.step_kind(p_step)
  ), 'utf8')), 'hex'), 12);
end
$$;

-- leasehold.error_matches: whether a filter selects a fingerprint. A code alone selects its errors in all steps. Internal.
create or replace function leasehold.error_matches(p_fingerprint text, p_filter text) returns boolean
language sql
immutable
as $$
  select p_fingerprint = p_filter or left(p_fingerprint, -8) = p_filter || '@'
$$;

-- leasehold.app_function: the name of the function in the app's first frame of a JavaScript stack, or null. It leaves out all
-- that a build changes: file, line, class, the number in "send2" or "send$1", and names of up to three characters, which a
-- minifier may have chosen. shared/jobs/read-error.ts folds the same foreign frames. Internal.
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

-- leasehold.root_cause: the message of the last cause of an error, or else of the first error in an AggregateError. Null if there
-- is none, or if the error's own message repeats it. "fetch failed" says nothing without it. Internal.
create or replace function leasehold.root_cause(p_error jsonb) returns text
language sql
immutable
as $$
  select case when strpos(p_error ->> 'message', coalesce(p_error #>> '{causes,-1,message}', p_error #>> '{errors,0,message}')) = 0
    then coalesce(p_error #>> '{causes,-1,message}', p_error #>> '{errors,0,message}') end
$$;

-- leasehold.message_kind: the constant words of a message, and the names and numbers that say what went wrong.
-- An HTTP status counts because 401 needs a new key, and 503 only a retry. Internal.
create or replace function leasehold.message_kind(p_message text) returns text
language plpgsql
stable
strict
as $$
declare
  -- Drizzle lists the values of a failed query, without quotes.
  v_message text collate "C" := split_part(p_message, e'\nparams: ', 1);
  v_words text;
begin
  -- An apostrophe within a word starts no quotation.
  v_words := leasehold.constant_words(
    regexp_replace(v_message, e'"(?:[^"\\\\]|\\\\.)*"|`[^`]*`|“[^”]*”|‘[^’]*’|(?:^|\\W)''(?:[^'']|''\\w)*''(?!\\w)', ' ', 'g')
  );
  if v_words = '' then
    -- All of it is quoted, as in a JSON response.
    v_words := leasehold.constant_words(translate(v_message, '"', ' '));
  end if;
  return concat_ws(
    e'\n', v_words,
    -- Names in the errors of Postgres, and the reason in a JSON response.
    (
      select leasehold.constant_words(string_agg(m.found[1], ' ' order by m.place))
      from regexp_matches(
        v_message, e'(?:constraint |relation |column |"(?:code|error|type|reason|message|detail)": ?)"([^"''`\\\\]*)', 'g'
      ) with ordinality m (found, place)
    ),
    -- Names in the messages of Node. The key of an object may be an id.
    leasehold.constant_words(substring(v_message from e'(?:\\((?:reading|setting|evaluating)|property) [''"]([^''"]+)')),
    substring(v_message from e'Cannot find (?:module|package) [''"]([@a-z][^''":]*)[''"]'),
    -- Which service is down. Its address may change, but its name and port stay.
    substring(v_message from e'getaddrinfo E[A-Z_]+ (\\S+)'),
    substring(v_message from e'connect E[A-Z]+ \\S*:([0-9]+)'),
    -- Exit codes, and the error numbers of vendors and of mail servers.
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

-- leasehold.constant_words: the words of a message that are the same for each job, in lower case. Internal.
create or replace function leasehold.constant_words(p_message text) returns text
language sql
immutable
as $$
  select left(btrim(regexp_replace(lower(regexp_replace(
    p_message collate "C",
    -- Amounts with a currency or a unit, and the names in dates.
    e'\\S*[0-9]\\S* (?:[A-Z]{3}|ms|s|min|h|[kKMG]i?B)\\M|\\m(?:USD|EUR|GBP|CHF|JPY|CAD|AUD)\\M'
    || e'|\\m(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\\M'
    -- Whatever has a digit, masked keys, mail addresses, URLs, hosts, paths, and values after "=".
    || e'|\\S*(?:[0-9@]|[*]{3}|://|::|\\.(?:com|net|org|io|dev|app|internal|local)\\M)\\S*|(?:^|\\s)/\\S+|=\\S+'
    -- File names, but not "response.json is not a function".
    || e'|\\S+\\.(?:mov|avi|mkv|webm|wav|ogg|flac|jpe?g|png|gif|webp|avif|heic|svg|tiff?|pdf|docx?|xlsx?|pptx?|[ct]sv|txt|md|xml|html?'
    || e'|jsonl?|ya?ml|zip|gz|tar|tmp|[cm]?js|MOV|AVI|WAV|JPE?G|PNG|HEIC|PDF|CSV|TXT|XML|ZIP)\\M(?! is not a function)'
    -- Ids that happen to have no digit: cus_NffrFeUf, hex, and random letters.
    || e'|\\S*(?:[a-z]_[a-z]*[A-Z]|[a-f]{8}|(?:[a-z]{1,3}[A-Z]+){4})\\S*',
    ' ', 'g'
  )), e'(?:[\\x01-\\x40\\x5b-\\x60\\x7b-\\x7f]|€|£|¥)+', ' ', 'g')), 1000)
$$;

-- leasehold.step_kind: what the steps of one place in the code have in common: their name without the words that look like ids.
-- It is a hash, because a name may hold personal data. Internal.
create or replace function leasehold.step_kind(p_name text) returns text
language sql
immutable
as $$
  select to_hex(hashtext(leasehold.step_pattern(p_name)))
$$;

-- leasehold.step_pattern: the name of a step with "*" for each part that looks like an id: "page-7/save" is "page-*/save". Internal.
create or replace function leasehold.step_pattern(p_name text) returns text
language sql
immutable
as $$
  select regexp_replace(
    -- A word that only ends in digits keeps its letters, as in "uploadToS3".
    regexp_replace(p_name collate "C", e'\\m((?![a-f]+[0-9])[a-z]{4,}(?:[A-Z][a-z]*)*)[0-9]+\\M', e'\\1*', 'g'),
    -- URLs, mail addresses, hosts and file names.
    e'[a-z]+://\\S*|[^ /:#_-]*(?:@[^ /:]*|\\.(?:com|net|org|io|jpe?g|png|pdf|docx?|xlsx?|csv|txt|zip|mov)\\M)'
    -- Words with a digit, hex, or the end of cus_NffrFeUf, and then the further parts of a UUID or a date.
    || e'|(?:[^ /:#_-]*(?:[0-9]|[a-f]{8})|(?<=_)[a-z]*[A-Z]+[a-z]+[A-Z])[^ /:#_-]*(?:[_-]+(?:[^ /:#_-]*[0-9A-Z][^ /:#_-]*|(?:[a-f]{4})+\\M))*',
    '*', 'g'
  )
$$;
