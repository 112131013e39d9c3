import { INSPECTION_API, type InspectionEndpoint } from '../api/inspection.ts'
import type { Handler, HttpReply } from '../exchange.ts'
import type { InspectionRoutes, RouteDeps } from './routes.ts'

/** Loads the routes that inspect the cluster when the first of them is called. */
export class InspectionLoader {
  readonly #deps: RouteDeps
  #routes: InspectionRoutes | undefined
  #hasEnded = false

  constructor(deps: RouteDeps) {
    this.#deps = deps
  }

  get handlers(): Readonly<Record<InspectionEndpoint, Handler>> {
    const handlers = {} as Record<InspectionEndpoint, Handler>
    for (const name of Object.keys(INSPECTION_API) as InspectionEndpoint[]) {
      handlers[name] = (_request, reply) => this.handle(name, reply)
    }
    return handlers
  }

  async handle(name: InspectionEndpoint | 'scan', reply: HttpReply): Promise<void> {
    const { InspectionRoutes } = await import('./routes.ts')
    this.#routes ??= new InspectionRoutes(this.#deps)
    this.#routes.handle(name, reply)
    if (this.#hasEnded) this.#routes.end()
  }

  /** Ends all live streams. */
  end(): void {
    this.#hasEnded = true
    this.#routes?.end()
  }
}
