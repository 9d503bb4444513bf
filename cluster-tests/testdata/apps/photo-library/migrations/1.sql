create table if not exists albums (name text);
insert into albums values ('Harbour');
