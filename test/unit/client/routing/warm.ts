import { expect } from 'vitest'
import type { RouterOptions } from '../../../../src/client/routing/calls/types.ts'
import { ModelCluster, NODES } from './model-cluster.ts'

/** A cluster whose router has completed one put of `key`. */
export function warmCluster(options: Partial<RouterOptions> = {}): ModelCluster {
  const cluster = new ModelCluster('scenario', options)
  cluster.start()
  cluster.put(1, 'key')
  cluster.run(100)
  expect(cluster.outcome(1)).toMatchObject({ ok: true, result: { type: 'written', revision: 1 } })
  return cluster
}

/** The model group that stores `key`. */
export function groupOf(cluster: ModelCluster): ModelCluster['groups'][number] {
  const group = cluster.groups.find((one) => one.records.has('key'))
  if (group === undefined) throw new Error('no group has the key')
  return group
}

export const others = (node: string): string[] => NODES.filter((other) => other !== node)
