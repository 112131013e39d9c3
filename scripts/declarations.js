// Deletes the type declarations that no entry point needs. They describe internals, and import
// packages that users do not have. Usage: node scripts/declarations.js DIST
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'

const DIST = resolve(process.argv[2])
const { exports } = JSON.parse(readFileSync('package.json', 'utf8'))
const needed = new Set(
  Object.values(exports).flatMap(({ types }) =>
    types ? join(DIST, types.slice('./dist'.length)) : []
  )
)
for (const file of needed) {
  const imports = readFileSync(file, 'utf8').matchAll(
    /\b(?:from |import[ (])["'](\.[^"']*)\.[jt]s["']/g
  )
  for (const [, path] of imports) needed.add(join(dirname(file), `${path}.d.ts`))
}

function prune(path) {
  for (const entry of readdirSync(path, { withFileTypes: true })) {
    const child = join(path, entry.name)
    if (entry.isDirectory()) prune(child)
    else if (child.endsWith('.d.ts') && !needed.has(child)) rmSync(child)
  }
  if (readdirSync(path).length === 0) rmSync(path, { recursive: true })
}

prune(DIST)
