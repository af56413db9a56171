CREATE TABLE IF NOT EXISTS starts (version text);
CREATE TABLE IF NOT EXISTS migrations (at timestamp DEFAULT now());
INSERT INTO migrations DEFAULT VALUES;
