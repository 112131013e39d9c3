/** A protocol as a state machine. States are immutable plain data. */
export interface Model<State> {
  readonly initial: State
  /** States with equal keys are treated as identical. */
  key(state: State): string
  /** Calls `to` with the label and the resulting state of each possible step. */
  steps(state: State, to: (label: string, next: State) => void): void
  violations(state: State): readonly string[]
  /** Returns the coverage probes that `state` reaches, to show that a search is not vacuous. */
  probes(state: State): readonly string[]
}

export interface Exploration {
  readonly states: number
  /** The violations, each with a shortest trace. */
  readonly found: ReadonlyMap<string, readonly string[]>
  /** The number of states that reached each probe. */
  readonly probes: ReadonlyMap<string, number>
}

interface ExploreOptions {
  readonly statesMax?: number
  /** Ends the search as soon as this violation is found. */
  readonly stopAt?: string | undefined
}

interface Edge {
  readonly from: string | undefined
  readonly label: string
}

/**
 * Explores all reachable states breadth first, so that each trace is a shortest one. Throws beyond
 * `statesMax`, because an incomplete search proves nothing.
 */
export function explore<State>(
  model: Model<State>,
  { statesMax = 2_000_000, stopAt }: ExploreOptions = {}
): Exploration {
  const edges = new Map<string, Edge>()
  const found = new Map<string, readonly string[]>()
  const probes = new Map<string, number>()
  let layer: [string, State][] = []
  const reach = (state: State, edge: Edge, into: [string, State][]): void => {
    const key = model.key(state)
    if (edges.has(key)) return
    if (edges.size >= statesMax) throw new Error(`the model has more than ${statesMax} states`)
    edges.set(key, edge)
    into.push([key, state])
    for (const probe of model.probes(state)) probes.set(probe, (probes.get(probe) ?? 0) + 1)
    for (const violation of model.violations(state))
      if (!found.has(violation)) found.set(violation, path(edges, key))
  }
  reach(model.initial, { from: undefined, label: '' }, layer)
  while (layer.length > 0) {
    const next: [string, State][] = []
    for (const [from, state] of layer) {
      if (stopAt !== undefined && found.has(stopAt)) return { states: edges.size, found, probes }
      model.steps(state, (label, after) => {
        if (after !== state) reach(after, { from, label }, next)
      })
    }
    layer = next
  }
  return { states: edges.size, found, probes }
}

function path(edges: ReadonlyMap<string, Edge>, to: string): readonly string[] {
  const labels: string[] = []
  let edge = edges.get(to)
  while (edge?.from !== undefined) {
    labels.push(edge.label)
    edge = edges.get(edge.from)
  }
  return labels.reverse()
}
