import { shiftFieldExpiries } from '../../interfaces/redis/engine/values/expiry-header.ts'
import { verify } from '../../layers/standby/verify.ts'
import { formatCount, isoTime, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { formatBytes } from '../table.ts'
import { withBoth } from './clusters.ts'

export async function verifyCommand(invocation: Invocation): Promise<CommandResult> {
  const { cursor, keys, differences, examples, haveSameUsers } = await withBoth(
    invocation,
    (source, target) =>
      withProgress({ label: 'comparing', ...invocation.connection }, (progress) =>
        verify(source, target, {
          shiftFieldExpiries,
          onProgress({ keys: count, total }) {
            progress.keys = count
            progress.fraction = count / Math.max(1, total)
          }
        })
      )
  )
  const listed = examples.map(({ problem, key }) => ({ problem, key: formatBytes(key) }))
  const lines = [
    ...listed.map(({ problem, key }) => `${problem}\t${key}`),
    ...(haveSameUsers ? [] : ['the users or roles differ']),
    `compared ${formatCount(keys, 'key')} at ${isoTime(cursor.time)}: ` +
      formatCount(differences, 'difference')
  ]
  const json = { time: cursor.time, keys, differences, examples: listed, sameUsers: haveSameUsers }
  return doneWith(json, lines.join('\n'), differences === 0 && haveSameUsers)
}
