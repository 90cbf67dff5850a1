create table tenants (id uuid primary key, key_hash text not null unique);
create table orders (id uuid primary key, tenant uuid not null references tenants, cents int not null);
create table endpoints (
  id uuid primary key,
  tenant uuid not null references tenants,
  url text not null,
  event_types text[] not null,
  secret text not null,
  old_secret text,
  rotated_at timestamptz,
  disabled_because text
);
create index on endpoints (tenant);
