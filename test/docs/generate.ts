import { writeFileSync } from 'node:fs'
import { readManual } from './examples.ts'
import { regenerate } from './reference.ts'

// `npm run docs` rewrites the generated sections of the manual.

for (const { path, text } of readManual()) {
  const current = regenerate(text)
  if (current === text) continue
  writeFileSync(path, current)
  console.log(`updated ${path}`)
}
