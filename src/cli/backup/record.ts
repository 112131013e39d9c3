import { errorOf, KeyMeshError } from '../../base/protocol/errors.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { parseRejection } from '../../client/operations/cluster/cluster-admin.ts'
import { mutate } from '../../layers/moments/cluster.ts'
import { withRouter } from '../connection.ts'
import { printMessage } from '../output.ts'
import type { Invocation } from '../result.ts'

/**
 * Tells the cluster that a backup of all keys is durable. A failure only causes a warning, because
 * a backup must succeed without the system group.
 */
export async function recordBackup(
  { connection, signal }: Invocation,
  timeOfData: () => number | Promise<number>
): Promise<void> {
  const { timeoutMs } = connection
  try {
    const change = { type: 'record-backup', time: await timeOfData() } as const
    const operation = { type: 'change-cluster', change } as const
    const result = await withRouter(connection, signal, (context) =>
      mutate({ context, timeoutMs, signal }, { group: SYSTEM_GROUP, operation }, { queues: false })
    )
    if (result.type === 'refused') throw errorOf(parseRejection(result.reason))
  } catch (error) {
    // The caller must still report the backup, and delete those that it replaces.
    if (signal.aborted) return
    if (!(error instanceof KeyMeshError)) throw error
    printMessage(`the backup is complete, but its time was not recorded: ${error.message}`)
  }
}
