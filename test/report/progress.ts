import { writeSync } from 'node:fs'
import { relative } from 'node:path'
import type { Reporter, TestModule, TestSpecification } from 'vitest/node'

/** test/run.ts sets this to the name of the step that runs vitest. */
export const STEP_VARIABLE = 'TEST_STEP'
/** test/run.ts collects the output of a step, and passes its own as this file descriptor. */
export const RUNNER_OUTPUT = 3
const PAUSE_MS_MIN = 10_000

/** A vitest reporter that prints how many files have run, and names a failed file at once. */
export class ProgressReporter implements Reporter {
  readonly #step: string
  #fileCount = 0
  #endedCount = 0
  #printedAt = performance.now()

  constructor(step: string) {
    this.#step = step
  }

  onTestRunStart(files: readonly TestSpecification[]): void {
    this.#fileCount = files.length
  }

  onTestModuleEnd(file: TestModule): void {
    this.#endedCount++
    if (!file.ok()) this.#print(`${relative(process.cwd(), file.moduleId)} FAILED`)
    if (performance.now() - this.#printedAt < PAUSE_MS_MIN) return
    this.#printedAt = performance.now()
    this.#print(`${this.#endedCount} of ${this.#fileCount} files`)
  }

  #print(text: string): void {
    writeSync(RUNNER_OUTPUT, `${this.#step}: ${text}\n`)
  }
}
