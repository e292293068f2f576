-- It runs at every start of the app.
CREATE TABLE IF NOT EXISTS entries (id serial PRIMARY KEY, line text NOT NULL);
