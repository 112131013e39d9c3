import type { Logger } from '../../../base/platform/logger.ts'
import type { InspectionEndpoint } from '../api/inspection.ts'
import type { HttpReply } from '../exchange.ts'
import type { InspectionRoutes } from './routes.ts'

/** Loads the routes that inspect the cluster when the first of them is called. */
export class InspectionLoader {
  readonly #logger: Logger
  #routes: InspectionRoutes | undefined
  #hasEnded = false

  constructor(logger: Logger) {
    this.#logger = logger
  }

  async handle(name: InspectionEndpoint | 'scan', reply: HttpReply): Promise<void> {
    const { InspectionRoutes } = await import('./routes.ts')
    this.#routes ??= new InspectionRoutes(this.#logger)
    this.#routes.handle(name, reply)
    if (this.#hasEnded) this.#routes.end()
  }

  /** Ends all live streams. */
  end(): void {
    this.#hasEnded = true
    this.#routes?.end()
  }
}
