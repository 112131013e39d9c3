import { lineOf, type Source, walk } from './source.ts'

/**
 * Words that no identifier or file name may contain, with the terms of the field to use instead.
 */
const TERMS: readonly (readonly [words: string, terms: string])[] = [
  ['agenda', 'timer queue'],
  ['anew vain', 'again, without success'],
  ['ask asked asker asking', 'request, query, responder'],
  ['basis', 'known applied index'],
  ['carrier', 'call context'],
  ['condemn condemned mend mended', 'mark as damaged, repair'],
  ['courier', 'send'],
  ['course', 'retry loop'],
  ['crowd crowded', 'contended, overloaded'],
  ['departing departed departure', 'replica removal'],
  ['desk encounter', 'lock wait, intent wait'],
  ['door doorstep', 'request handler, HTTP server'],
  ['errand', 'background fetch'],
  ['fate', 'status, outcome'],
  ['founding', 'bootstrap'],
  ['freshness', 'staleness'],
  ['gate', 'queue'],
  ['gateway', 'HTTP server, local client'],
  ['gather gathered gathering', 'batch'],
  ['hear heard hearing', 'receive'],
  ['house room', 'folder, layer, free space'],
  ['ill', 'problem'],
  ['keeper keeping', 'manager, services'],
  ['lapse lapsed', 'observed expiry'],
  ['life lives', 'incarnation, lifecycle, process'],
  ['lookout outlook sight', 'health, status'],
  ['obey', 'handle'],
  ['onlooker', 'observer'],
  ['oracle', 'invariant'],
  ['overlay', 'write-back cache'],
  ['prospect', 'placement status'],
  ['reclaimer garbage', 'compaction, stale data'],
  ['reconfigurer', 'membership change'],
  ['residents whereabouts', 'local replica, replica locations'],
  ['shell', 'deps, context'],
  ['sometimes', 'probe'],
  ['spoken spoil spoiled', 'arguments, corrupt, unencodable'],
  ['steward stewardship', 'placement driver'],
  ['tell telling told', 'return, report, send, log'],
  ['unfit', 'ineligible'],
  ['visit', 'active request'],
  ['world', 'platform, simulator']
]

const REPLACEMENTS = new Map(
  TERMS.flatMap(([words, term]) => words.split(' ').map((word) => [word, term]))
)

/** These names are fixed: metric labels, log fields, `--json` output and the environment. */
const ALLOWED: ReadonlySet<string> = new Set(['basis', 'door', 'prospect', 'withoutRoom', 'SHELL'])

export function vocabularyViolations(source: Source): string[] {
  const firstLines = new Map([[source.path, 1]])
  walk(source.tree, (node) => {
    const name = node.name as string
    if (node.type === 'Identifier' && !firstLines.has(name)) firstLines.set(name, lineOf(node))
  })
  return [...firstLines].flatMap(([name, line]) => {
    const term = ALLOWED.has(name) ? undefined : replacementFor(name)
    return term === undefined ? [] : [`${source.path}:${line} ${name}: use ${term}`]
  })
}

function replacementFor(name: string): string | undefined {
  for (const [part] of name.matchAll(/[A-Z]?[a-z]+|[A-Z]+(?![a-z])/g)) {
    const word = part.toLowerCase()
    const term = REPLACEMENTS.get(word) ?? REPLACEMENTS.get(word.replace(/s$/, ''))
    if (term !== undefined) return term
  }
  return undefined
}
