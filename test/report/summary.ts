import { relative, sep } from 'node:path'
import { lengthOf, suiteOf } from '../test-files.ts'
import type { Facts } from './facts.ts'
import { spreadLines } from './spread.ts'

const SHORT_MS_MAX = 1_000

/** One row of the summary. */
export interface SuiteResult {
  readonly name: string
  passed: number
  failed: number
  skipped: number
  ms: number
}

/** The part of vitest's JSON report that is read here. */
export interface VitestReport {
  readonly testResults: readonly {
    readonly name: string
    readonly status: string
    readonly startTime: number
    readonly endTime: number
    readonly assertionResults: readonly { readonly status: string }[]
  }[]
}

/**
 * Counts the tests of a vitest report per suite, in the order of `names`. Each of these counts as
 * one failure: a file that cannot be loaded, a suite without tests, and an error outside any test.
 */
export function countReport(
  report: VitestReport,
  names: readonly string[],
  exitCode: number,
  root: string
): SuiteResult[] {
  const suites = new Map<string, SuiteResult>()
  for (const name of names) suites.set(name, { name, passed: 0, failed: 0, skipped: 0, ms: 0 })
  for (const file of report.testResults) {
    const name = suiteOf(pathOf(file.name, root))
    const suite = suites.get(name) ?? { name, passed: 0, failed: 0, skipped: 0, ms: 0 }
    suites.set(name, suite)
    addFile(suite, file)
  }
  const results = [...suites.values()]
  for (const suite of results) if (suite.passed + suite.failed === 0) suite.failed = 1
  const last = results.at(-1)
  if (exitCode !== 0 && results.every((s) => s.failed === 0) && last) last.failed = 1
  return results
}

const pathOf = (file: string, root: string): string => relative(root, file).replaceAll(sep, '/')

/** Names the short files that took over a second, the slowest first. */
export function describeSlowFiles(report: VitestReport, root: string): string[] {
  return report.testResults
    .map(({ name, startTime, endTime }) => ({ path: pathOf(name, root), ms: endTime - startTime }))
    .filter(({ path, ms }) => lengthOf(path) === 'short' && ms > SHORT_MS_MAX)
    .sort((a, b) => b.ms - a.ms)
    .map(({ path, ms }) => `${formatDuration(ms).padStart(8)}  ${path}`)
}

function addFile(suite: SuiteResult, file: VitestReport['testResults'][number]): void {
  let failed = 0
  for (const { status } of file.assertionResults) {
    if (status === 'passed') suite.passed++
    else if (status === 'failed') failed++
    else suite.skipped++
  }
  suite.failed += failed === 0 && file.status === 'failed' ? 1 : failed
  suite.ms += Math.max(0, file.endTime - file.startTime)
}

/** The last line is always `N passed, N failed`. */
export function formatSummary(
  results: readonly SuiteResult[],
  facts: Required<Facts>,
  ms: number
): string {
  const lines = ['', 'suite                 passed  failed          time']
  for (const { name, passed, failed, skipped, ms: suiteMs } of results) {
    const counts = `${name.padEnd(20)}${formatCount(passed, 8)}${formatCount(failed, 8)}`
    const notes = skipped === 0 ? '' : `  (${skipped} skipped)`
    lines.push(`${counts}${formatDuration(suiteMs).padStart(14)}${notes}`)
  }
  if (facts.seeds > 0) {
    const hours = (facts.simulatedMs / 3_600_000).toFixed(2)
    lines.push('', `simulated ${hours} h of clusters from ${formatCount(facts.seeds)} seeds`)
    for (const line of spreadLines(facts.clusters)) lines.push(`  ${line}`)
  } else lines.push('')
  lines.push(`injected ${formatCount(facts.faults)} faults`)
  lines.push(`checked ${formatCount(facts.operations)} client operations`)
  for (const what of facts.omitted) lines.push(`left out ${what}`)
  lines.push(`took ${formatDuration(ms)}`, '')
  const passed = results.reduce((sum, suite) => sum + suite.passed, 0)
  const failed = results.reduce((sum, suite) => sum + suite.failed, 0)
  lines.push(`${passed} passed, ${failed} failed`)
  return lines.join('\n')
}

function formatCount(value: number, width = 0): string {
  return String(value)
    .replace(/\B(?=(\d{3})+$)/g, ',')
    .padStart(width)
}

export function formatDuration(ms: number): string {
  if (ms < 60_000) return `${(ms / 1_000).toFixed(1)} s`
  const seconds = Math.round(ms / 1_000)
  return `${Math.floor(seconds / 60)} min ${seconds % 60} s`
}
