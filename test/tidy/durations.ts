import { lineOf, type Source, type Syntax, walk } from './source.ts'

// A duration with a number of its own is one more value that must fit all the others.

const TIMING = 'src/base/protocol/timing.ts'
const DURATION = /(?<!_PER)_(MS|TICKS)(_|$)/

/** Lower this number when you derive or delete a duration. To add one, first look for another. */
export const INDEPENDENT_DURATIONS_MAX = 79

/** The constants of the core and of timing.ts that are durations and use no other duration. */
export function independentDurations(sources: readonly Source[]): string[] {
  return sources
    .filter(({ path }) => path.startsWith('src/core/') || path === TIMING)
    .flatMap(durationsOf)
    .filter(({ isDerived }) => !isDerived)
    .map(({ place, name }) => `${place} ${name}`)
}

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
  const found: { place: string; name: string; isDerived: boolean }[] = []
  walk(tree, (node) => {
    if (node.type !== 'VariableDeclarator') return
    const name = String((node.id as Syntax).name)
    if (!DURATION.test(name)) return
    let isDerived = false
    walk(node, (part) => {
      isDerived ||=
        part !== node.id && part.type === 'Identifier' && DURATION.test(String(part.name))
    })
    found.push({ place: `${path}:${lineOf(node)}`, name, isDerived })
  })
  return found
}
