# A database that the project builds, and that only variables name. People run the migration by hand.
services:
  store:
    build: db
    environment: &login { PGHOST: store, PGUSER: postgres, PGPASSWORD: sesame-1, POSTGRES_PASSWORD: sesame-1 }
    ports: ["127.0.0.1:${DATABASE_PORT:-5432}:5432"]
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 2s, retries: 100 }
  api:
    image: python:3.11
    entrypoint: [python3, /vouchers.py]
    command: serve
    environment: *login
    volumes: ["./vouchers.py:/vouchers.py:ro"]
    ports: ["${HTTP_PORT:-8000}:8000"]
    depends_on: [store]
