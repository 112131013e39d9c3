import type { Backend } from '../../backend/backend.ts'
import { isLoopback } from '../request-checks.ts'

/**
 * The origins from which the nodes of this cluster serve the console. If the node that served a
 * page dies, the page switches to another node, so its requests become cross-origin.
 */
export class ConsoleOrigins {
  readonly #backend: () => Backend
  readonly #hasHttpToken: boolean

  constructor(backend: () => Backend, hasHttpToken: boolean) {
    this.#backend = backend
    this.#hasHttpToken = hasHttpToken
  }

  get requiresToken(): boolean {
    return this.#hasHttpToken || this.#backend().access?.isEnabled === true
  }

  members(): URL[] {
    return this.#urls((state) => state !== 'removed')
  }

  hasHost(name: string): boolean {
    return this.members().some(({ hostname }) => hostname === name)
  }

  /** Whether `origin` is a node of this cluster. */
  includes(origin: string): boolean {
    return this.#matches(origin, this.members())
  }

  isRemoved(origin: string): boolean {
    const removed = this.#urls((state) => state === 'removed')
    return this.#matches(origin, removed) && !this.includes(origin)
  }

  #urls(hasState: (state: string) => boolean): URL[] {
    const nodes = this.#backend().map()?.nodes ?? []
    return nodes.flatMap(({ state, http }) => (hasState(state) ? (URL.parse(http) ?? []) : []))
  }

  /**
   * If a token is required, any host name matches, since nodes may have aliases. That is safe:
   * browsers never add a bearer token on their own.
   */
  #matches(origin: string, urls: readonly URL[]): boolean {
    const page = URL.parse(origin)
    if (page === null) return false
    return urls.some(({ protocol, hostname, port }) => {
      if (protocol !== page.protocol || port !== page.port) return false
      const isAlias = page.hostname === 'localhost' && isLoopback(hostname)
      return hostname === page.hostname || isAlias || this.requiresToken
    })
  }
}
