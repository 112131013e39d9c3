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
    const nodes = this.#backend().map()?.nodes ?? []
    return nodes.flatMap(({ state, http }) => (state === 'removed' ? [] : (URL.parse(http) ?? [])))
  }

  hasHost(name: string): boolean {
    return this.members().some(({ hostname }) => hostname === name)
  }

  /**
   * Whether `origin` is a node of this cluster. If a token is required, any host name matches,
   * since nodes may have aliases. That is safe: browsers never add a bearer token on their own.
   */
  includes(origin: string): boolean {
    const page = URL.parse(origin)
    if (page === null) return false
    return this.members().some(({ protocol, hostname, port }) => {
      if (protocol !== page.protocol || port !== page.port) return false
      const isAlias = page.hostname === 'localhost' && isLoopback(hostname)
      return hostname === page.hostname || isAlias || this.requiresToken
    })
  }
}
