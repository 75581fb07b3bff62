// Switches between the light and the dark theme. The system's preference holds
// until the user chooses the other theme, and again once they switch back.

const STORAGE_KEY = "mosaik-console-theme";

/** @param {HTMLElement} button */
export function startTheme(button) {
	const prefersDark = matchMedia("(prefers-color-scheme: dark)");
	const root = document.documentElement;
	const preferred = () => (prefersDark.matches ? "dark" : "light");
	let chosen = withStorage((storage) => storage.getItem(STORAGE_KEY));
	const apply = () => {
		root.dataset.theme = chosen || preferred();
		button.setAttribute("aria-pressed", String(root.dataset.theme === "dark"));
	};
	button.addEventListener("click", () => {
		const other = root.dataset.theme === "dark" ? "light" : "dark";
		chosen = other === preferred() ? "" : other;
		withStorage((storage) => storage.setItem(STORAGE_KEY, chosen ?? ""));
		apply();
	});
	prefersDark.addEventListener("change", apply);
	apply();
}

/**
 * Uses the local storage. Returns null if the browser denies it.
 * @template T
 * @param {(storage: Storage) => T} use
 */
function withStorage(use) {
	try {
		return use(localStorage);
	} catch {
		return null;
	}
}
