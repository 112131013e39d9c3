// Bundles the web console into DIST/console. Usage: node scripts/console.js DIST
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import { licenseNotices } from './licenses.js'

const outdir = join(process.argv[2], 'console')
const { metafile } = await build({
  entryPoints: [
    { in: 'src/interfaces/console/main.tsx', out: 'console' },
    { in: 'src/interfaces/console/styles/console.css', out: 'console' },
    { in: 'src/interfaces/console/index.html', out: 'index' },
    { in: 'src/interfaces/console/icon.svg', out: 'icon' }
  ],
  loader: { '.html': 'copy', '.svg': 'copy', '.woff2': 'file' },
  // The font is the only asset. src/interfaces/http/ui/console-files.ts lists the files by name.
  assetNames: 'inter',
  tsconfig: 'src/interfaces/console/tsconfig.json',
  bundle: true,
  minify: true,
  metafile: true,
  outdir,
  logLevel: 'error'
})
writeFileSync(join(outdir, 'licenses.txt'), licenseNotices(Object.keys(metafile.inputs)))
