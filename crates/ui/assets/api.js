// @ts-check
// Holds the token, and polls the console's server for one report.

/** @import { Failure } from "./types.d.ts" */

const POLL_MS = 1000;
const TIMEOUT_MS = 8000;
/** Data is no longer live when the server has not confirmed it for this long, as in a hidden tab. */
const CONFIRMED_MS = 12000;

/** The token of the link that was just opened. It replaces the stored one only if the server accepts it. */
let offered = "";
/** The token of the server that this page was loaded from. */
let accepted = "";

/** @param {string} token */
export function offerToken(token) {
  offered = token;
}

/** Reads the token from local storage, which new tabs share. Unlike a cookie, it belongs to one port. */
function storedToken() {
  try {
    return localStorage.getItem("token") ?? "";
  } catch {
    return accepted;
  }
}

/** @param {string} token */
function keepToken(token) {
  if (token === accepted) return;
  try {
    localStorage.setItem("token", token);
  } catch {
    // Storage is disabled, so the token lasts until the next reload.
  }
  // A restarted console may serve another cluster, whose commands need other flags.
  if (accepted) location.reload();
  accepted = token;
}

/** @type {Record<number, Failure>} */
const REJECTIONS = {
  400: {
    cause: "failed",
    message: "The address has an invalid name or filter.",
    hint: "Names consist of letters, digits, hyphens and dots.",
  },
  401: {
    cause: "unauthorized",
    message: "The token is missing, or belongs to an earlier run.",
    hint: "Open the link that coffer ui printed in your terminal.",
  },
  429: {
    cause: "failed",
    message: "Too many reports are being read.",
    hint: "Close some of the console's tabs.",
  },
};

/** @type {Failure} */
const UNREACHABLE = {
  cause: "disconnected",
  message: "The console's server does not respond.",
  hint: "Check that coffer ui is still running. After a restart, open its new link.",
};

/**
 * @param {string} path
 * @param {Record<string, string>} parameters
 */
export async function request(path, parameters) {
  const token = offered || storedToken();
  try {
    const response = await fetch(`/api/${path}?${new URLSearchParams(parameters)}`, {
      headers: { authorization: `Bearer ${encodeURIComponent(token)}` },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (token === offered) offered = "";
    if (!response.ok) return { failure: REJECTIONS[response.status] ?? UNREACHABLE };
    keepToken(token);
    return { body: await response.json() };
  } catch {
    return { failure: UNREACHABLE };
  }
}

/**
 * The latest state of one report. It polls only while the tab is visible.
 * @template Data
 */
export class Feed {
  /** @type {Data | null} */
  data = null;
  /** @type {Failure | null} */
  failure = null;
  /** The time at which `data` was read from the cluster. */
  readAt = 0;
  #outdated = false;
  #confirmedAt = 0;
  #version = "";
  #path;
  #onChange;
  /** @type {Record<string, string> | null} */
  #parameters = null;
  /** Identifies the latest request, so that an earlier one's response is ignored. */
  #turn = 0;

  /**
   * @param {string} path
   * @param {() => void} onChange
   */
  constructor(path, onChange) {
    this.#path = path;
    this.#onChange = onChange;
  }

  get isLive() {
    return this.data !== null && !this.failure && !this.#outdated &&
      Date.now() - this.#confirmedAt < CONFIRMED_MS;
  }

  /** @param {Record<string, string>} parameters */
  select(parameters) {
    if (JSON.stringify(parameters) === JSON.stringify(this.#parameters)) return;
    this.#parameters = parameters;
    this.#version = "";
    this.#poll(++this.#turn);
  }

  stop() {
    this.#turn++;
  }

  /** @param {number} turn */
  async #poll(turn) {
    while (turn === this.#turn) {
      if (!document.hidden) {
        const { body, failure } = await request(this.#path, { ...this.#parameters, have: this.#version });
        if (turn !== this.#turn) return;
        this.failure = failure ?? body.failure;
        this.#version = String(body?.version ?? "");
        if (body) {
          this.data = body.version === null ? null : body.data ?? this.data;
          if (body.data) this.readAt = Date.now() - body.age * 1000;
          this.#outdated = body.outdated;
          this.#confirmedAt = Date.now();
        }
        queueMicrotask(this.#onChange);
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }
}
