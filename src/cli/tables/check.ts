import { Buffer, isUtf8 } from 'node:buffer'
import { checkTables } from '../../layers/tables/check/check-tables.ts'
import { isRepairable, type Problem } from '../../layers/tables/check/problem.ts'
import { CheckReport } from '../check-report.ts'
import { withClient } from '../connection.ts'
import { printMessage } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { escapeControls } from '../table.ts'
import { prefixOf } from './store.ts'

/** `keymesh table check`. */
export async function check(invocation: Invocation): Promise<CommandResult> {
  const { report, rows, undecided } = await run(invocation)
  const { found, repaired } = report
  const prefix = Buffer.from(prefixOf(invocation))
  const problems = report.problems.map((one) => ({ ...one, key: Buffer.concat([prefix, one.key]) }))
  const listed = problems.map(({ key, ...one }) => ({ ...one, keyBase64: key.toString('base64') }))
  const open = found - repaired - undecided
  const summary = report.summary(formatCount(rows, 'row'), [
    ...(open > 0 ? [`--repair corrects ${open}`] : []),
    ...(undecided > 0 ? [`${undecided} for you to decide`] : [])
  ])
  const json = { rows, found, repaired, undecided, problems: listed }
  return doneWith(json, [...problems.map(describe), summary].join('\n'), found === repaired)
}

/** `undecided` counts the problems that no repair corrects. */
function run(invocation: Invocation) {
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
      const report = new CheckReport<Problem>()
      let [rows, undecided] = [0, 0]
      const onKey = (key: string): void => {
        progress.keys++
        if (key.startsWith('r/')) rows++
      }
      for await (const problem of checkTables(kv, { ...options, onKey })) {
        report.add(problem)
        if (!isRepairable(problem)) undecided++
      }
      if (progress.keys === 0) {
        printMessage(`there is no table store at ${JSON.stringify(options.prefix)}`)
      }
      return { report, rows, undecided }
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
