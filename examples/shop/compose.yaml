# The shop as an ordinary Compose project, which knows nothing of chaosctl. compose.toml tests it.
x-shop: &shop
  build: .
  restart: unless-stopped
  environment:
    DATABASE_URL: postgresql://shop:only-for-development@db/shop
    BROKER_URL: redis://broker
    HOST: 0.0.0.0
    BUG: ${BUG:-dual-write}
  depends_on:
    migrate: { condition: service_completed_successfully }
    broker: { condition: service_started }

services:
  db:
    image: postgres:15
    environment: { POSTGRES_USER: shop, POSTGRES_PASSWORD: only-for-development }
    volumes: [orders:/var/lib/postgresql/data]
    healthcheck: { test: pg_isready, interval: 5s }
  broker:
    image: redis:7
    command: --appendonly yes --appendfsync always
  migrate:
    <<: *shop
    command: python3 shop.py migrate
    restart: "no"
    depends_on:
      db: { condition: service_healthy }
  api:
    <<: *shop
    command: python3 shop.py api 8080
    ports: ["8080"]
    deploy: { replicas: 2 }
  worker:
    <<: *shop
    command: python3 shop.py worker
  relay:
    <<: *shop
    command: python3 shop.py relay
    profiles: [outbox]

volumes:
  orders:
