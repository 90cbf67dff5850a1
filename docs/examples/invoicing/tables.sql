create table tenants (id uuid primary key, key_hash text not null unique, time_zone text not null);
create table customers (id uuid primary key, tenant uuid not null references tenants, email text not null, cents int not null);
create table invoices (id text primary key, customer uuid not null references customers on delete cascade, cents int not null, paid_at timestamptz);
