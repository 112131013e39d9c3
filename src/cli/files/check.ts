import { checkStore, type Problem } from '../../layers/files/check.ts'
import { PREFIX_DEFAULT } from '../../layers/files/layout.ts'
import { Store, StoreState } from '../../layers/files/store.ts'
import { withClient } from '../connection.ts'
import { printMessage } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { escapeControls } from '../table.ts'

interface Report {
  files: number
  found: number
  repaired: number
  /** The first problems of each kind. */
  readonly problems: Problem[]
}

const LISTED_PER_KIND_MAX = 1_000

const DESCRIPTIONS: Readonly<Record<Problem['kind'], string>> = {
  damaged: 'is damaged; upload it again, or run "keymesh restore BACKUP --file PATH"',
  marked: 'has chunks that are marked for deletion',
  shared: 'shares its chunks with another file',
  unused: 'belongs to no file or upload'
}

/** `keymesh files check`. */
export async function check(invocation: Invocation): Promise<CommandResult> {
  const report = await run(invocation)
  const plain = [...report.problems.map(describe), summaryOf(report, invocation)].join('\n')
  return doneWith(report, plain, report.found === report.repaired)
}

function run({ values, connection, signal }: Invocation): Promise<Report> {
  const state = new StoreState((values.get('prefix') as string | undefined) ?? PREFIX_DEFAULT)
  const timeout = values.has('timeout') ? { timeout: connection.timeoutMs } : {}
  const repairs = values.get('repair') === true
  return withClient(connection, signal, (kv) =>
    withProgress({ label: 'checking', isQuiet: connection.isQuiet }, async (progress) => {
      const store = new Store(kv.namespace<unknown>(''), state, { ...timeout, signal })
      await store.verify()
      if (!state.isClaimed) {
        printMessage(`there is no file store at ${JSON.stringify(state.prefix)}`)
      }
      const report: Report = { files: 0, found: 0, repaired: 0, problems: [] }
      const counts = { damaged: 0, marked: 0, shared: 0, unused: 0 }
      const onFile = (size: number): void => {
        report.files++
        progress.bytes += size
      }
      for await (const problem of checkStore(store, { repairs, onFile })) {
        report.found++
        if (problem.isRepaired) report.repaired++
        if (++counts[problem.kind] <= LISTED_PER_KIND_MAX) report.problems.push(problem)
      }
      return report
    })
  )
}

function describe({ kind, name, isRepaired }: Problem): string {
  const line = `${JSON.stringify(name)} ${DESCRIPTIONS[kind]}${isRepaired ? ' (repaired)' : ''}`
  return escapeControls(line)
}

function summaryOf({ files, found, repaired, problems }: Report, { values }: Invocation): string {
  const isRepairable = !values.has('repair') && problems.some(({ kind }) => kind !== 'damaged')
  const result = found === 0 ? 'no problems' : formatCount(found, 'problem')
  return [
    `checked ${formatCount(files, 'file')}: ${result}`,
    ...(found > problems.length ? [`${found - problems.length} not listed`] : []),
    ...(repaired > 0 ? [`${repaired} repaired`] : []),
    ...(isRepairable ? ['run "keymesh files check --repair"'] : [])
  ].join('; ')
}
