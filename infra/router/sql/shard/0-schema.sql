-- The files of this folder run in the order of their names, so this one must stay first.
-- This schema has what the router needs from a shard besides the public routines. Only the router may use it.
create schema if not exists leasehold_shard;
