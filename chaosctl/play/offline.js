// A service worker, which answers from what reload.js has cached. So the result can be reloaded although no process serves it.
// The address of each game has its own secret, so a cached file is never outdated.
"use strict";

addEventListener("fetch", (event) => {
  if (event.request.method !== "GET") return;
  event.respondWith(caches.match(event.request).then((cached) => cached ?? fetch(event.request)));
});
