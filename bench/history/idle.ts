import { setTimeout as wait } from 'node:timers/promises'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { sum } from '../load/results.ts'
import { atMost, type Verdict } from '../rig/verdicts.ts'
import { withFeed } from './feed.ts'

/** Bytes would include the record with which each node times its disk once a second. */
const ENTRIES = /^keymesh_raft_entries_applied_total (\S+)/m

export async function measureIdle(
  plain: ProcessCluster,
  recording: ProcessCluster,
  seconds: number
): Promise<Verdict> {
  const observe = async (cluster: ProcessCluster): Promise<number> => {
    // Transactions are forgotten and the feed reaches its start only some time after the last call.
    await wait(seconds * 1_000)
    const before = await countEntries(cluster)
    await wait(seconds * 1_000)
    return (await countEntries(cluster)) - before
  }
  const [without, { result }] = await Promise.all([
    observe(plain),
    withFeed(recording, () => observe(recording))
  ])
  return atMost(`logged while idle for ${seconds} s, with a feed`, result, without, 'entries')
}

async function countEntries({ urls }: ProcessCluster): Promise<number> {
  const pages = await Promise.all(urls.map(async (url) => (await fetch(`${url}/metrics`)).text()))
  return sum(pages.map((page) => Number(ENTRIES.exec(page)?.[1])))
}
