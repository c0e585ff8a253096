"""Cuts the list of orders into pages, in the styles of the habit `pages`."""

from urllib.parse import parse_qsl


def page_of(service, request, orders, show):
    """Return the body of the page that a request asks for, and its header Link or None."""
    if service.order == "newest-first":
        orders = orders[::-1]
    if service.filtered_pages == "no":
        orders = [order for order in orders if not order.is_gone]
    if service.pages == "none":
        return {"items": _items(orders, show)}, None
    if service.pages in ("cursor", "link"):
        return _page_after_cursor(service, request, orders, show)
    return _numbered_page(service, request, orders, show), None


def _page_after_cursor(service, request, orders, show):
    """The cursor is a position. A full page has one even if it is the last, so the last page may be empty."""
    if after := dict(parse_qsl(request.query)).get("after"):
        direction = -1 if service.order == "newest-first" else 1
        orders = [order for order in orders if direction * (order.position - int(after)) > 0]
    size = int(service.page_size)
    document = {"items": _items(orders[:size], show)}
    cursor = orders[size - 1].position if len(orders) >= size else None
    if service.pages == "cursor":
        return document | {"cursor": cursor}, None
    links = [f'<{request.url("")}>; rel="first"']
    if cursor:
        links.append(f'<{request.url(f"after={cursor}")}>; rel="next"')
    return document, ", ".join(links)


def _numbered_page(service, request, orders, show):
    size = int(service.page_size)
    number = int(dict(parse_qsl(request.query)).get("page", 1))
    items = _items(orders[(number - 1) * size : number * size], show)
    next_url = request.url(f"page={number + 1}") if number * size < len(orders) else None
    if service.pages == "numbered":
        previous_url = request.url(f"page={number - 1}") if number > 1 else None
        return {"count": len(orders), "next": next_url, "previous": previous_url, "results": items}

    document = {"_links": {"self": {"href": request.url(request.query)}}, "page": {"totalElements": len(orders)}}
    if next_url:
        document["_links"]["next"] = {"href": next_url}
    if items:
        document["_embedded"] = {"orders": items}
    return document


def _items(orders, show):
    return [show(order) for order in orders if not order.is_gone]
