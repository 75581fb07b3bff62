// The shop's page: a live seat map, and the orders page by page.

/** @typedef {{number: number, price: string, buyer: string | null, is_sold: boolean}} Seat */
/** @typedef {{id: string, seat: number, total: string}} Order */

const ATTEMPTS = 30;
const PAGE_SIZE = 20;

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {unknown} result */
function report(result) {
	element("result").textContent = result instanceof Error ? result.message : String(result);
}

/**
 * Sends a request until its outcome is known. All attempts have one key, so it counts once.
 * @param {string} path
 * @param {object} [body]
 */
async function request(path, body) {
	const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
	const headers = { "Content-Type": "application/json", "Idempotency-Key": key };
	const options = body && { method: "POST", headers, body: JSON.stringify(body) };
	for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
		const signal = AbortSignal.timeout(10_000);
		const response = await fetch(path, { ...options, signal }).catch(() => undefined);
		const result = await response?.json().catch(() => undefined);
		if (response?.ok && result) return result;
		if (response && ![200, 502, 503, 504].includes(response.status)) {
			throw new Error(result?.detail ?? response.statusText);
		}
		await new Promise((resolve) => setTimeout(resolve, 1000));
	}
	throw new Error("The shop does not respond. Check the map before you try again.");
}

/** @param {Seat} seat */
async function choose(seat) {
	const choice = { seat: seat.number, buyer: /** @type {HTMLInputElement} */ (element("buyer")).value };
	if (seat.buyer === null) {
		const deadline = new Date(await request("holds", choice));
		report(`Seat ${seat.number} is held until ${deadline.toLocaleTimeString()}.`);
	} else {
		/** @type {Order} */
		const order = await request("orders", choice);
		report(`Seat ${order.seat} is yours for ${order.total}. Order ${order.id}`);
		await showOrders(0);
	}
}

/** @param {Seat} seat */
function showSeat(seat) {
	const seats = element("seats");
	const known = seats.children[seat.number - 1];
	const button = known instanceof HTMLButtonElement ? known : seats.appendChild(document.createElement("button"));
	button.className = seat.is_sold ? "sold" : seat.buyer === null ? "free" : "held";
	// A name is a user's text, so it never goes into `innerHTML`.
	button.textContent = seat.buyer ?? String(seat.number);
	button.title = `Seat ${seat.number}, ${seat.price} before tax, ${button.className}`;
	button.disabled = seat.is_sold;
	button.onclick = () => {
		button.disabled = true;
		choose(seat)
			.catch(report)
			.finally(() => (button.disabled = button.className === "sold"));
	};
}

/** @param {number} from */
async function showOrders(from) {
	/** @type {Order[]} */
	const orders = await request(`orders/from/${from}`);
	const lines = orders.map((order) => `Seat ${order.seat} · ${order.total} · ${order.id.slice(0, 8)}`);
	element("orders").replaceChildren(...lines.map((textContent) => Object.assign(document.createElement("li"), { textContent })));
	const last = orders.at(PAGE_SIZE - 1);
	element("more").textContent = last ? "Next page" : "First page";
	element("more").onclick = () => showOrders(last ? last.seat + 1 : 0).catch(report);
}

function connect() {
	const events = new EventSource("seats");
	events.addEventListener("state", (event) => {
		element("seats").replaceChildren();
		JSON.parse(event.data).forEach(showSeat);
	});
	events.onmessage = (event) => showSeat(JSON.parse(event.data));
	events.onopen = () => (element("link").textContent = "live");
	events.onerror = () => {
		element("link").textContent = "reconnecting";
		// The browser reconnects by itself, unless a proxy has responded with an error.
		if (events.readyState === EventSource.CLOSED) setTimeout(connect, 1000);
	};
}

connect();
showOrders(0).catch(report);
