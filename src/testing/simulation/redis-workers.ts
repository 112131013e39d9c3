import type { Cancel } from '../../base/platform/clock.ts'
import { measureNothing } from '../../base/platform/resource-usage.ts'
import { ELSEWHERE } from '../../client/redis/call.ts'
import { interrupt } from '../../interfaces/redis/evaluation/call-runner.ts'
import { CommandTable } from '../../interfaces/redis/evaluation/commands.ts'
import { Interruption } from '../../interfaces/redis/evaluation/context.ts'
import { evaluateJob } from '../../interfaces/redis/long-calls/evaluate-job.ts'
import type {
  Answer,
  Job,
  JobOwner,
  JobResult,
  Question,
  Workers
} from '../../interfaces/redis/long-calls/job.ts'
import { scriptCommands } from '../../interfaces/redis/scripting/commands.ts'
import type { RedisDeps } from '../../interfaces/redis/service.ts'

const STEP_MS_MAX = 20
/** How long each answer seems to take for the job. */
const ANSWER_MS = 25

/**
 * A simulated worker cannot wait within a job. After each answer it therefore evaluates the job
 * from the start, and gets the earlier answers again.
 */
export class SimulatedWorkers implements Workers {
  readonly #node: RedisDeps
  readonly #delayMs: () => number
  #commands: CommandTable | undefined

  constructor(node: RedisDeps, delayMs: () => number) {
    this.#delayMs = delayMs
    this.#node = node
  }

  run(job: Job, owner: JobOwner): Cancel {
    const { timers, random } = this.#node
    const answers = new Map<string, Answer>()
    let isCancelled = false
    const later = (run: () => void, delayMs = 0): void =>
      void timers.after(delayMs + random.below(STEP_MS_MAX), () => isCancelled || run())
    const step = (): void => {
      const reached = this.#evaluate(job, answers)
      later(() => {
        if (!('type' in reached)) return owner.onResult(reached)
        owner.onQuestion(reached, (answer) => {
          answers.set(JSON.stringify(reached), answer)
          later(step)
        })
      })
    }
    later(step, this.#delayMs())
    return () => {
      isCancelled = true
    }
  }

  /** Returns the first question that has no answer yet, or else the result. */
  #evaluate(job: Job, answers: ReadonlyMap<string, Answer>): Question | JobResult {
    const { context, random } = this.#node
    this.#commands ??= new CommandTable(scriptCommands(measureNothing))
    let nowMs = 0
    const clock = { monotonic: () => nowMs, wall: () => context.clock.wall() }
    const deps = { clock, random, measure: measureNothing, commands: this.#commands }
    let open: Question | undefined
    const ask = (question: Question): Answer => {
      nowMs += ANSWER_MS
      const answer = answers.get(JSON.stringify(question))
      if (answer === undefined) open ??= question
      return answer ?? interrupt(ELSEWHERE)
    }
    try {
      const result = evaluateJob(job, ask, deps)
      return open ?? result
    } catch (error) {
      if (!(error instanceof Interruption) || open === undefined) throw error
      return open
    }
  }
}
