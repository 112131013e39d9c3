import { useEffect, useMemo } from 'preact/hooks'
import { Button } from '../components/controls.tsx'
import { saveAs } from '../components/download.ts'
import { Detail, Facts, Notice, Problem } from '../components/layout.tsx'
import { Key, UserText } from '../components/user-text.tsx'
import { useAction, useLoad, useSession } from '../connection/session.ts'
import { encodeText } from '../text/bytes.ts'
import { dateTime, plural, size } from '../text/format.ts'
import { Preview } from './preview.tsx'
import { type FileName, openFile, readFile, type StoredFile } from './reading.ts'

export function FileDetail({ name, version }: { name: FileName; version: number }) {
  const { value: file, error } = useLoad((api, signal) => readFile(api, name, signal), [version])
  const download = useDownload(name)
  return (
    <Detail label="File">
      <header>
        <h2>
          <Key bytes={encodeText(name.path)} />
        </h2>
        {file && (
          <Button disabled={download.isBusy} onClick={download.start}>
            {download.isBusy ? 'Downloading…' : 'Download'}
          </Button>
        )}
      </header>
      <Problem message={error ?? download.error} />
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

/** A link cannot send the token, so the page fetches the file. Closing the panel cancels that. */
function useDownload(name: FileName) {
  const { api } = useSession()
  const { run, ...state } = useAction()
  const running = useMemo(() => new AbortController(), [])
  useEffect(() => () => running.abort(), [])
  const save = async (): Promise<void> => {
    const response = await openFile(api, name, running.signal)
    saveAs(name.path.slice(name.path.lastIndexOf('/') + 1), await response.blob())
  }
  return { ...state, start: () => run(save) }
}
