import { lineOf, type Source, type Syntax, walk } from './source.ts'

const TIMING = 'src/base/protocol/timing.ts'
const DURATION = /(?<!_PER)_(MS|TICKS)(_|$)/

/** In the core, a name of timing.ts has only the meaning that it has there. */
export function redefinedDurations(sources: readonly Source[]): string[] {
  const shared = sources.filter(({ path }) => path === TIMING).flatMap(durationsOf)
  return sources
    .filter(({ path }) => path.startsWith('src/core/'))
    .flatMap(durationsOf)
    .filter(({ name }) => shared.some((other) => other.name === name))
    .map(({ place, name }) => `${place} ${name}: import it from ${TIMING}, or use another name`)
}

function durationsOf({ path, tree }: Source) {
  const found: { place: string; name: string }[] = []
  walk(tree, (node) => {
    if (node.type !== 'VariableDeclarator') return
    const name = String((node.id as Syntax).name)
    if (DURATION.test(name)) found.push({ place: `${path}:${lineOf(node)}`, name })
  })
  return found
}
