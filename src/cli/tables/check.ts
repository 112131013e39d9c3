import { Buffer, isUtf8 } from 'node:buffer'
import { checkTables } from '../../layers/tables/check/check-tables.ts'
import { isRepairable, type Problem } from '../../layers/tables/check/problem.ts'
import { withClient } from '../connection.ts'
import { printMessage } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { escapeControls } from '../table.ts'
import { prefixOf } from './store.ts'

interface Report {
  rows: number
  found: number
  repaired: number
  /** The problems that no repair corrects. */
  undecided: number
  /** The first problems of each kind. */
  readonly problems: Problem[]
}

const LISTED_PER_KIND_MAX = 1_000

/** `keymesh table check`. */
export async function check(invocation: Invocation): Promise<CommandResult> {
  const report = await run(invocation)
  const prefix = Buffer.from(prefixOf(invocation))
  const problems = report.problems.map((one) => ({ ...one, key: Buffer.concat([prefix, one.key]) }))
  const listed = problems.map(({ key, ...one }) => ({ ...one, keyBase64: key.toString('base64') }))
  const plain = [...problems.map(describe), summaryOf(report)].join('\n')
  return doneWith({ ...report, problems: listed }, plain, report.found === report.repaired)
}

function run(invocation: Invocation): Promise<Report> {
  const { args, values, connection, signal } = invocation
  const options = {
    ...(values.has('timeout') ? { timeout: connection.timeoutMs } : {}),
    signal,
    prefix: prefixOf(invocation),
    table: args[0],
    repairs: values.get('repair') === true
  }
  return withClient(connection, signal, (kv) =>
    withProgress({ label: 'checking', isQuiet: connection.isQuiet }, async (progress) => {
      const report: Report = { rows: 0, found: 0, repaired: 0, undecided: 0, problems: [] }
      const counts = new Map<string, number>()
      const onKey = (key: string): void => {
        progress.keys++
        if (key.startsWith('r/')) report.rows++
      }
      for await (const problem of checkTables(kv, { ...options, onKey })) {
        report.found++
        if (problem.isRepaired) report.repaired++
        if (!isRepairable(problem)) report.undecided++
        const count = (counts.get(problem.kind) ?? 0) + 1
        counts.set(problem.kind, count)
        if (count <= LISTED_PER_KIND_MAX) report.problems.push(problem)
      }
      if (progress.keys === 0) {
        printMessage(`there is no table store at ${JSON.stringify(options.prefix)}`)
      }
      return report
    })
  )
}

function describe({ kind, key, message, isRepaired }: Problem): string {
  if (isRepaired) return escapeControls(`${message} (repaired)`)
  if (kind !== 'unreadable' && kind !== 'misplaced_row') return escapeControls(message)
  const data = Buffer.from(key)
  const name = isUtf8(data)
    ? JSON.stringify(data.toString())
    : `${data.toString('base64')} in base64`
  return escapeControls(`${message} (key ${name})`)
}

function summaryOf({ rows, found, repaired, undecided, problems }: Report): string {
  const total = found === 0 ? 'no problems' : formatCount(found, 'problem')
  const open = found - repaired - undecided
  return [
    `checked ${formatCount(rows, 'row')}: ${total}`,
    ...(found > problems.length ? [`${found - problems.length} not listed`] : []),
    ...(repaired > 0 ? [`${repaired} repaired`] : []),
    ...(open > 0 ? [`--repair corrects ${open}`] : []),
    ...(undecided > 0 ? [`${undecided} for you to decide`] : [])
  ].join('; ')
}
