import { RETIRED_STEP_CODECS } from '../../src/base/protocol/commit/retired-steps.ts'
import { lineOf, type Source, type Syntax, walk } from './source.ts'

/** The folders that handle commands. Elsewhere, `create` and `commit` mean other things. */
const CHECKED = /^src\/(base\/protocol|client|core(?!\/state\/retired\/)|interfaces\/redis)\//

/** The objects with the `type` of a retired step. Those are only decoded from old logs. */
export function retiredStepViolations({ path, tree }: Source): string[] {
  const found: string[] = []
  if (!CHECKED.test(path)) return found
  walk(tree, (node) => {
    if (node.type !== 'ObjectProperty' || (node.key as Syntax).name !== 'type') return
    const { value } = node.value as Syntax
    if (Object.hasOwn(RETIRED_STEP_CODECS, String(value)))
      found.push(`${path}:${lineOf(node)} ${value} is retired, and must not be proposed`)
  })
  return found
}
