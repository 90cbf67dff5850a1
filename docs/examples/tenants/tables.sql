create table members (tenant text, email text, welcomed_by text, primary key (tenant, email));
