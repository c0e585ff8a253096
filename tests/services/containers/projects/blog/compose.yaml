# The habits of a project for development: mounted code and data, fixed names and ports, two networks, and an env_file.
name: blog
x-app: &app
  env_file: settings.env
  volumes: [".:/code"]
  working_dir: /code
  restart: always

services:
  postgres:
    image: postgres:15
    container_name: blog-db
    environment: { POSTGRES_USER: blog, POSTGRES_PASSWORD_FILE: /run/secrets/db_password }
    secrets: [db_password]
    ports: ["5432:5432"]
    volumes: ["./data/postgres:/var/lib/postgresql/data", "./db:/docker-entrypoint-initdb.d"]
    healthcheck: { test: pg_isready -U blog, interval: 2s, retries: 100 }
    networks: [back]
  job-queue:
    image: redis:7
    command: redis-server --requirepass sesame-of-redis
    volumes: ["jobs:/data"]
    networks: [back]
  web:
    <<: *app
    build: app
    image: blog-app
    command: python3 app/blog.py web
    secrets: [db_password]
    ports: ["8000:8000"]
    healthcheck: { test: [CMD, test, -e, /code/app/blog.py], interval: 30s }
    depends_on: { postgres: { condition: service_healthy }, job-queue: { condition: service_started } }
    networks: [front, back]
  mail-worker:
    <<: *app
    image: blog-app
    command: python3 app/blog.py worker
    secrets: [db_password]
    init: true
    depends_on: [web]
    networks: [back]
  adminer:
    image: adminer
    profiles: [tools]

secrets:
  db_password: { file: db/password.txt }
volumes:
  jobs: { name: blog-jobs }
networks:
  front:
  back: { name: blog-back, ipam: { config: [{ subnet: 172.29.7.0/24 }] } }
