import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** A text file, such as a page of the manual or a configuration. */
export interface Page {
  readonly path: string
  readonly text: string
}

/** Paths that exist on one machine only. */
const MACHINE_PATHS = /(^|[\s"'`(=:])(\/(?:home|root|Users|work|mnt)\/[\w./-]+)/g

export function machinePathViolations(pages: readonly Page[]): string[] {
  return pages.flatMap(({ path, text }) =>
    [...text.matchAll(MACHINE_PATHS)].map(
      (match) => `${path} contains ${match[2]}: use a relative path`
    )
  )
}

export function brokenLinks(pages: readonly Page[], exists = existsSync): string[] {
  return pages.flatMap(({ path, text }) =>
    [...text.matchAll(/\]\(([^)#\s]+)(?:#[^)]*)?\)/g)]
      .map((match) => match[1] ?? '')
      .filter((link) => !/^[a-z]+:/.test(link) && !exists(join(dirname(path), link)))
      .map((link) => `${path} links to ${link}, which does not exist`)
  )
}

export function brokenAnchors(pages: readonly Page[]): string[] {
  const anchors = new Map(pages.map(({ path, text }) => [path, headingAnchors(text)]))
  return pages.flatMap(({ path, text }) =>
    [...text.matchAll(/\]\(([^)#:\s]*)#([^)]*)\)/g)]
      .filter(([, file = '', anchor = '']) => {
        const target = file === '' ? path : join(dirname(path), file)
        return anchors.get(target)?.includes(anchor) !== true
      })
      .map(([, file, anchor]) => `${path} links to ${file}#${anchor}, which is not a heading`)
  )
}

/** Derives anchors from headings as GitHub does. */
function headingAnchors(text: string): string[] {
  const headings = text.replace(/^```.*?^```/gms, '').matchAll(/^#+ (.+)$/gm)
  return [...headings].map(([, title = '']) =>
    title
      .toLowerCase()
      .replace(/[^\p{L}\d _-]/gu, '')
      .replaceAll(' ', '-')
  )
}

export function missingScriptFiles(
  scripts: Readonly<Record<string, string>>,
  exists = existsSync
): string[] {
  return Object.entries(scripts).flatMap(([name, script]) =>
    [...script.matchAll(/\bnode (?:--no-warnings )?([\w./-]+\.[jt]s)/g)]
      .map((match) => match[1] ?? '')
      .filter((file) => !exists(file))
      .map((file) => `npm run ${name} runs ${file}, which does not exist`)
  )
}

/** Finds the files of docs/ (`names`) that `index` does not link to. */
export function unlistedPages(names: readonly string[], index: string): string[] {
  return names
    .filter((name) => name.endsWith('.md') && name !== 'README.md' && !index.includes(`](${name})`))
    .map((name) => `docs/README.md does not link to ${name}`)
}

/**
 * `npm ci` refuses a lock in which an optional package of another platform is missing, and
 * `npm install` leaves such packages out when its registry does not serve them.
 */
export function lockGaps(lock: {
  readonly packages: Readonly<Record<string, { optionalDependencies?: Record<string, string> }>>
}): string[] {
  const gaps: string[] = []
  for (const [path, entry] of Object.entries(lock.packages)) {
    for (const name of Object.keys(entry.optionalDependencies ?? {})) {
      const locations = [`node_modules/${name}`, `${path}/node_modules/${name}`]
      if (!locations.some((location) => location in lock.packages))
        gaps.push(`the lock lacks ${name}`)
    }
  }
  return gaps
}
