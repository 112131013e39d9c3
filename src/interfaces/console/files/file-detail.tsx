import { useContext } from 'preact/hooks'
import { Button } from '../components/controls.tsx'
import { Detail, Facts, Notice, Problem } from '../components/layout.tsx'
import { Key, UserText } from '../components/user-text.tsx'
import { useLoad } from '../connection/session.ts'
import { encodeText } from '../text/bytes.ts'
import { dateTime, plural, size } from '../text/format.ts'
import { StartDownload } from './downloads.tsx'
import { Preview } from './preview.tsx'
import { type FileName, readFile, type StoredFile } from './reading.ts'

export function FileDetail({ name, version }: { name: FileName; version: number }) {
  const { value: file, error } = useLoad((api, signal) => readFile(api, name, signal), [version])
  const download = useContext(StartDownload)
  return (
    <Detail label="File">
      <header>
        <h2>
          <Key bytes={encodeText(name.path)} />
        </h2>
        {file && <Button onClick={() => download(file)}>Download</Button>}
      </header>
      <Problem message={error} />
      {file === null && <Notice tone="unknown">This file does not exist.</Notice>}
      {file && <Facts facts={factsOf(file)} />}
      {file && <Preview key={file.etag + file.type} file={file} />}
    </Detail>
  )
}

function factsOf({ size: bytes, type, modified, contentEncoding }: StoredFile) {
  return {
    Size: (
      <>
        {size(bytes)} {bytes >= 1024 && <small>{plural(bytes, 'byte')}</small>}
      </>
    ),
    Type: <UserText text={type} />,
    Modified: dateTime(modified),
    Encoding: contentEncoding && <UserText text={contentEncoding} />
  }
}
