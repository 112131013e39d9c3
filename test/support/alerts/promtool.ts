import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export const RULES = readFileSync('cluster/deploy/alerts.yaml', 'utf8')
/** That of cluster/deploy/prometheus.yaml. */
export const SCRAPE_MS = 15_000
/** Prometheus evaluates its rules once a minute, unless it is configured otherwise. */
export const MINUTE_MS = 60_000

/** One value for each scrape from time 0 on, or undefined if that scrape lacks the series. */
export type Values = readonly (number | undefined)[]

/** The first time at which an alert was in a state. */
export interface Onset {
  readonly alert: string
  readonly state: string
  readonly atMs: number
}

const SAMPLE = /\{alertname="(\w+)", alertstate="(\w+)"\} ([\d.E+]+)/g

/** The shipped file without the other rules, whose evaluation over hours would take long. */
export function ruleOf(alert: string): string {
  const [header = '', ...rules] = RULES.split(/^(?= +- alert: )/m)
  return header + rules.filter((rule) => rule.includes(`- alert: ${alert}\n`)).join('')
}

/** Lets promtool evaluate `rules` from time 0 to `untilMs`. Throws without promtool. */
export function evaluate(
  rules: string,
  series: ReadonlyMap<string, Values>,
  untilMs: number
): Onset[] {
  const minutes = Math.floor(untilMs / MINUTE_MS)
  const times = `min_over_time(timestamp(ALERTS)[${minutes + 1}m:1m])`
  // promtool only compares. So this expects no alert, and reads the alerts from its complaint.
  const query = { expr: `min by (alertname, alertstate) (${times})`, eval_time: `${minutes}m` }
  const test = {
    interval: `${SCRAPE_MS}ms`,
    input_series: [...series].map(([name, values]) => ({ series: name, values: notation(values) })),
    promql_expr_test: [{ ...query, exp_samples: [] }]
  }
  const { status, output } = runPromtool(rules, test)
  const onsets = [...output.matchAll(SAMPLE)].map(([, alert = '', state = '', seconds]) => {
    return { alert, state, atMs: 1_000 * Number(seconds) }
  })
  if (status !== 0 && onsets.length === 0) throw new Error(`promtool failed: ${output}`)
  return onsets
}

/** Prometheus marks a series as stale at the first scrape that lacks it. */
function notation(values: Values): string {
  const wordOf = (value: number | undefined, i: number): string => {
    if (value !== undefined) return String(value).replace('Infinity', 'Inf')
    return values[i - 1] === undefined ? '_' : 'stale'
  }
  return values.map(wordOf).join(' ')
}

function runPromtool(rules: string, test: object) {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-alerts-'))
  const file = join(directory, 'test.yaml')
  writeFileSync(join(directory, 'rules.yaml'), rules)
  const settings = { rule_files: ['rules.yaml'], evaluation_interval: `${MINUTE_MS}ms` }
  // JSON is YAML.
  writeFileSync(file, JSON.stringify({ ...settings, tests: [test] }))
  const run = spawnSync('promtool', ['test', 'rules', file], { encoding: 'utf8' })
  rmSync(directory, { recursive: true })
  if (run.error !== undefined)
    throw new Error('cannot run promtool; install the package prometheus', { cause: run.error })
  return { status: run.status, output: run.stdout + run.stderr }
}
