CREATE TABLE IF NOT EXISTS guests (id serial PRIMARY KEY, name text NOT NULL);
