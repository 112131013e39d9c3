import { useState } from 'preact/hooks'
import { Button, Command, Search } from '../components/controls.tsx'
import { Icon } from '../components/icon.tsx'
import { Empty, Reading } from '../components/layout.tsx'
import { Pager } from '../components/pager.tsx'
import { StoreField } from '../components/store-field.tsx'
import { LinkTable } from '../components/table.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { useLoad } from '../connection/session.ts'
import { linkTo, type Parameters, STORES } from '../route.ts'
import { encodeText } from '../text/bytes.ts'
import { dateTime, plural, size } from '../text/format.ts'
import { FileDetail } from './file-detail.tsx'
import { type FolderEntry, listFiles } from './reading.ts'

const COLUMNS = { Name: '', Size: 'number', Modified: 'number is-extra is-date' }

export function FilesView({ parameters }: { parameters: Parameters }) {
  const { store = STORES.files, path = '', file } = parameters
  const [version, setVersion] = useState(0)
  const linkOf = (to: string): string => linkTo('files', { store: parameters.store, path: to })
  const parent = path.slice(0, -1).replace(/[^/]*$/, '')
  return (
    <>
      <header class="head">
        <h1>Files</h1>
        <Search
          label="Paths that start with…"
          value={path}
          onValue={(text) => location.replace(linkOf(text))}
        >
          {path && <a href={linkOf('')}>All files</a>}
          {parent && <a href={linkOf(parent)}>Up</a>}
        </Search>
        <StoreField view="files" store={store} />
        <Button onClick={() => setVersion(version + 1)}>Refresh</Button>
      </header>
      <div class="split">
        <FileList key={store} parameters={parameters} version={version} />
        <div class="stack">
          {file ? (
            <FileDetail key={store + file} name={{ store, path: file }} version={version} />
          ) : (
            <p class="nothing is-extra">Select a file to see a preview.</p>
          )}
        </div>
      </div>
    </>
  )
}

function FileList({ parameters, version }: { parameters: Parameters; version: number }) {
  const { store = STORES.files, path = '', after } = parameters
  const {
    value: page,
    error,
    isLoading
  } = useLoad(
    (api, signal) => listFiles(api, { store, path }, after, signal),
    [path, after, version]
  )
  if (page === undefined) return <Reading what="files" error={error} />
  if (page.entries.length === 0 && !after) return <NoFiles path={path} />
  const open = (cursor: string | undefined): void => {
    location.assign(linkTo('files', { ...parameters, after: cursor }))
    scrollTo(0, 0)
  }
  const folders = page.entries.filter(({ kind }) => kind === 'folder').length
  return (
    <section aria-label="Files" aria-busy={isLoading}>
      <LinkTable columns={COLUMNS}>
        {page.entries.map((entry) => (
          <Row key={entry.path} entry={entry} parameters={parameters} />
        ))}
      </LinkTable>
      <Pager key={path} cursor={after} next={page.next} isLoading={isLoading} onOpen={open}>
        {folders > 0 && `${plural(folders, 'folder')}, `}
        {plural(page.entries.length - folders, 'file')}
        {(after ?? page.next) && ' on this page'}
      </Pager>
    </section>
  )
}

function NoFiles({ path }: { path: string }) {
  if (path) return <Empty title="No path starts with this text" />
  return (
    <Empty title="No files in this store">
      <p>Enter the prefix of another store, or upload a file:</p>
      <Command text="npx keymesh files put cat.jpg photos/cat.jpg" />
    </Empty>
  )
}

function Row({ entry, parameters }: { entry: FolderEntry; parameters: Parameters }) {
  const isFile = entry.kind === 'file'
  const target = isFile
    ? { ...parameters, file: entry.path }
    : { store: parameters.store, path: entry.path }
  return (
    <tr>
      <th scope="row">
        <a href={linkTo('files', target)} aria-current={entry.path === parameters.file}>
          {!isFile && <Icon name="folder" />}
          <ShortKey bytes={encodeText(entry.name)} />
        </a>
      </th>
      <td class="number">{isFile && size(entry.size)}</td>
      <td class="number is-extra">{isFile && dateTime(entry.modified)}</td>
    </tr>
  )
}
