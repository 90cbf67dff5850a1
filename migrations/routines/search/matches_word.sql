-- leasehold.matches_word: whether one word of a search fits a job; null means no. p_path is its deep leasehold.payload_path.
-- It has no settings, so that Postgres inlines it. Internal.
create or replace function leasehold.matches_word(
  p_word text,
  p_path jsonpath,
  p_id uuid,
  p_type text,
  p_tags text[],
  p_ordering_key text,
  p_dedup_key text,
  p_payload jsonb
)
returns boolean
language sql
stable
as $$
  select p_word ~* '^[0-9a-f]{8}$' and right(p_id::text, 8) = lower(p_word)
    or strpos(lower(p_type), lower(p_word collate "C")) > 0
    or p_word = any (p_tags)
    or p_word = p_ordering_key
    or p_word = p_dedup_key
    or p_payload @@ case
      when pg_column_size(p_payload) <= 2000 and pg_column_compression(p_payload) is null then p_path
      -- "#>" decompresses the payload. A deep search of a larger one could take longer than a whole call may.
      when pg_column_size(p_payload #> '{}') <= 131072 then p_path
      else leasehold.payload_path(p_word, false)
    end
$$;
