import type { Reporter, TestModule, Vitest } from 'vitest/node'

let vitest: Vitest

/**
 * Ends a run with the line `N passed, N failed`. An empty project, a file that does not load, a
 * failed hook and an error outside a test count as failures, so that a broken setup cannot pass.
 */
export const countsReporter: Reporter = {
  onInit(instance) {
    vitest = instance
  },

  async onTestRunEnd(files, unhandledErrors) {
    const passed = files.flatMap((file) => [...file.children.allTests('passed')]).length
    let failed = files.reduce((sum, file) => sum + failuresOf(file), unhandledErrors.length)
    for (const project of vitest.projects) {
      if ((await project.globTestFiles()).testFiles.length > 0) continue
      vitest.logger.error(`the project ${project.name} has no test file`)
      failed++
    }
    if (passed + failed === 0) failed = 1
    if (failed > 0) process.exitCode = 1
    vitest.logger.log(`${passed} passed, ${failed} failed`)
  }
}

function failuresOf(file: TestModule): number {
  return Math.max([...file.children.allTests('failed')].length, file.ok() ? 0 : 1)
}
