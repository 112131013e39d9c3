import { checkStore, type Problem } from '../../layers/files/check.ts'
import { PREFIX_DEFAULT } from '../../layers/files/layout.ts'
import { Store, StoreState } from '../../layers/files/store.ts'
import { CheckReport } from '../check-report.ts'
import { withClient } from '../connection.ts'
import { printMessage } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { escapeControls } from '../table.ts'

const DESCRIPTIONS: Readonly<Record<Problem['kind'], string>> = {
  damaged: 'is damaged; upload it again, or run "keymesh restore BACKUP --file PATH"',
  marked: 'has chunks that are marked for deletion',
  shared: 'shares its chunks with another file',
  unused: 'belongs to no file or upload'
}

/** `keymesh files check`. */
export async function check({ values, connection, signal }: Invocation): Promise<CommandResult> {
  const state = new StoreState((values.get('prefix') as string | undefined) ?? PREFIX_DEFAULT)
  const timeout = values.has('timeout') ? { timeout: connection.timeoutMs } : {}
  const repairs = values.get('repair') === true
  const report = new CheckReport<Problem>()
  let files = 0
  await withClient(connection, signal, (kv) =>
    withProgress({ label: 'checking', isQuiet: connection.isQuiet }, async (progress) => {
      const store = new Store(kv.namespace<unknown>(''), state, { ...timeout, signal })
      await store.verify()
      if (!state.isClaimed) {
        printMessage(`there is no file store at ${JSON.stringify(state.prefix)}`)
      }
      const onFile = (size: number): void => {
        files++
        progress.bytes += size
      }
      for await (const problem of checkStore(store, { repairs, onFile })) report.add(problem)
    })
  )
  const { found, repaired, problems } = report
  const isRepairable = !repairs && problems.some(({ kind }) => kind !== 'damaged')
  const advice = isRepairable ? ['run "keymesh files check --repair"'] : []
  const lines = [...problems.map(describe), report.summary(formatCount(files, 'file'), advice)]
  return doneWith({ files, found, repaired, problems }, lines.join('\n'), found === repaired)
}

function describe({ kind, name, isRepaired }: Problem): string {
  const line = `${JSON.stringify(name)} ${DESCRIPTIONS[kind]}${isRepaired ? ' (repaired)' : ''}`
  return escapeControls(line)
}
