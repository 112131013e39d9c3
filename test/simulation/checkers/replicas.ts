/** The state of a replica at the end of a run. */
export interface ReplicaState {
  readonly node: string
  readonly group: number
  readonly applied: number
  /** A hash of all keys, sessions and stored results. */
  readonly digest: string
}

/** Checks that all replicas of each group converged, and returns the violations. */
export function checkReplicas(
  replicas: readonly ReplicaState[],
  replicasPerGroup: number
): string[] {
  const groups = new Map<number, ReplicaState[]>()
  for (const replica of replicas) {
    const group = groups.get(replica.group)
    if (group === undefined) groups.set(replica.group, [replica])
    else group.push(replica)
  }
  const violations: string[] = []
  for (const [group, members] of groups) {
    if (members.length !== replicasPerGroup) {
      violations.push(`group ${group} has ${members.length} replicas; expected ${replicasPerGroup}`)
    }
    const [first, ...others] = members
    for (const other of others)
      if (first !== undefined) violations.push(...differences(first, other))
  }
  return violations
}

function differences(one: ReplicaState, other: ReplicaState): string[] {
  const names = `${one.node} and ${other.node} in group ${one.group}`
  if (one.applied !== other.applied) {
    return [`${names} have applied indexes ${one.applied} and ${other.applied}`]
  }
  return one.digest === other.digest ? [] : [`${names} differ at index ${one.applied}`]
}
