import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { UserError } from '../../cluster/arguments.ts'
import { manageChild, type Sandbox } from '../../cluster/sandbox.ts'

/** A generator sends `ready` once, then one message per job. */
type Message<Outcome> =
  | { readonly type: 'ready' }
  | { readonly type: 'outcome'; readonly outcome: Outcome }
  | { readonly type: 'fault'; readonly message: string }

/** A load generator. It runs in its own process, so that its CPU time can be measured. */
export class Generator<Job extends object, Outcome> {
  readonly #child: ChildProcess
  readonly #over: Promise<never>

  private constructor(child: ChildProcess) {
    this.#child = child
    this.#over = once(child, 'exit').then(([code, signal]) => {
      throw new UserError(`a load generator exited with ${code ?? signal}`)
    })
  }

  /** `program` must call `serve`, and reads `settings` with `settingsOf`. */
  static async start<Job extends object, Outcome>(
    sandbox: Sandbox,
    program: URL,
    settings: object
  ): Promise<Generator<Job, Outcome>> {
    const path = fileURLToPath(program)
    const child = fork(path, [JSON.stringify(settings)], { execArgv: ['--no-warnings'] })
    sandbox.add(manageChild(child))
    const generator = new Generator<Job, Outcome>(child)
    await generator.#next()
    return generator
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  async run(job: Job): Promise<Outcome> {
    this.#child.send(job)
    const reply = await this.#next()
    if (reply.type !== 'outcome')
      throw new UserError(`a load generator sent an unexpected ${reply.type}`)
    return reply.outcome
  }

  async #next(): Promise<Message<Outcome>> {
    const [reply] = (await Promise.race([once(this.#child, 'message'), this.#over])) as [
      Message<Outcome>
    ]
    if (reply.type === 'fault') throw new UserError(reply.message)
    return reply
  }
}

/** The generator's side: runs jobs until the parent process disconnects. */
export function serve<Job, Outcome>(run: (job: Job) => Promise<Outcome>): void {
  const send = (reply: Message<Outcome>): void => {
    process.send?.(reply)
  }
  process.on('message', (job: Job) => {
    run(job).then(
      (outcome) => send({ type: 'outcome', outcome }),
      (error: unknown) => {
        const message = error instanceof Error ? (error.stack ?? error.message) : String(error)
        send({ type: 'fault', message })
      }
    )
  })
  process.once('disconnect', () => process.exit(0))
  send({ type: 'ready' })
}

/** What this process was started with. */
export function settingsOf<Settings>(): Settings {
  return JSON.parse(process.argv[2] ?? '{}') as Settings
}
