import { invalid } from '../../base/protocol/errors.ts'

const NODE_MAJOR_MIN = 26

/** Takes `process.versions`. Bun and Deno pass, whichever version of Node.js they imitate. */
export function checkNodeVersion({ node, bun, deno }: Partial<Record<string, string>>): void {
  if ((bun ?? deno) === undefined && Number.parseInt(node ?? '', 10) < NODE_MAJOR_MIN)
    throw invalid(`KeyMesh needs Node.js ${NODE_MAJOR_MIN} or newer; this is ${node}`)
}
