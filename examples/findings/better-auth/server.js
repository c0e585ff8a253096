// better-auth with its plugin for magic links, set up as its documentation says. Usage: server.js migrate | PORT
const http = require("http");
const { betterAuth } = require("better-auth");
const { getMigrations } = require("better-auth/db/migration");
const { toNodeHandler } = require("better-auth/node");
const { magicLink } = require("better-auth/plugins");
const { Pool } = require("pg");

const database = new Pool({ connectionString: process.env.DATABASE_URL, connectionTimeoutMillis: 3000 });
database.on("error", () => {}).on("connect", (client) => client.on("error", () => {}));

const options = {
  database,
  secret: "only-for-tests-7Hq2xVb9LmN4pRs8TzKc",
  baseURL: "http://shop.test",
  emailAndPassword: { enabled: true },
  plugins: [magicLink({ sendMagicLink: () => {} })],
};

// Stands in for the user's mailbox: GET /inbox?NAME answers with the token of that user's link.
async function inbox(request, response) {
  const sql = "SELECT identifier AS token FROM verification WHERE strpos(value, $1) > 0";
  const { rows } = await database.query(sql, [request.url.split("?")[1]]);
  response.end(JSON.stringify(rows[0] ?? {}));
}

if (process.argv[2] === "migrate") {
  getMigrations(options).then(({ runMigrations }) => runMigrations()).then(() => database.end());
} else {
  const auth = toNodeHandler(betterAuth(options));
  const server = http.createServer((request, response) => {
    const handle = request.url.startsWith("/inbox") ? inbox : auth;
    handle(request, response).catch(() => response.writeHead(500).end());
  });
  server.listen(Number(process.argv[2]), "127.0.0.1");
}
