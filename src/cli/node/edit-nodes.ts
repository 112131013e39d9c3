import { randomBytes } from 'node:crypto'
import { acceptRestoredImage } from '../../core/mesh/identity/restored-image.ts'
import { SUPERSEDED_FILE } from '../../core/mesh/membership/duplicate-cluster.ts'
import { InvalidOptions } from '../../node/options.ts'
import { type CommandResult, doneWith } from '../result.ts'
import { editNodes } from './recovery-files.ts'

/** The id is random, so that it also tells two restores of the same images apart. */
export async function restoreImages(all: string[], given?: string): Promise<CommandResult> {
  const clusterId = given ?? randomBytes(16).toString('hex')
  if (!/^[0-9a-f]{32}$/.test(clusterId))
    throw new InvalidOptions('--cluster-id: must be the 32 hex digits printed for the first node')
  const data = await editNodes(all, (disk, identity) =>
    acceptRestoredImage(disk, identity, clusterId)
  )
  if (data.length === 0)
    throw new InvalidOptions(
      `data: the node has already run in cluster ${clusterId}, or belongs to none`
    )
  return doneWith(
    { clusterId, data },
    `Now in cluster ${clusterId}: ${data.join(', ')}. For each remaining node, run:\n` +
      `  keymesh recover --restored-images --cluster-id ${clusterId} --data DIR\n` +
      'Then start all nodes within ten minutes, in any order.\n' +
      'Restart your programs, and set up backups, standbys and copies anew.'
  )
}

export async function keepCluster(all: string[], clusterId: string): Promise<CommandResult> {
  const data = await editNodes(all, (disk, identity) => {
    if (identity.clusterId !== clusterId) return false
    if (disk.size(SUPERSEDED_FILE) >= 0) disk.remove(SUPERSEDED_FILE)
    return true
  })
  if (data.length === 0)
    throw new InvalidOptions('--keep-cluster: the data directory does not belong to that cluster')
  return doneWith({ clusterId, data }, `These can start again: ${data.join(', ')}.`)
}
