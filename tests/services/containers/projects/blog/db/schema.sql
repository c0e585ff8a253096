CREATE TABLE posts (key text PRIMARY KEY);
CREATE TABLE notices (key text PRIMARY KEY);
