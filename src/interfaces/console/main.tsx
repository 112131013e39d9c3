import { render } from 'preact'
import { App } from './app.tsx'
import { Connection } from './connection/connection.ts'
import { drafts } from './keys/records.ts'
import { readPreference } from './preferences.ts'

const home = location.origin + location.pathname.replace(/\/ui\/$/, '')
const lostNode = new URLSearchParams(location.search).get('from') ?? undefined
const connection = new Connection(home, readPreference('token'), lostNode)

history.replaceState(null, '', location.pathname + location.hash)
document.documentElement.dataset.theme = readPreference('theme')
addEventListener('beforeunload', (event) => {
  if (drafts.size > 0) event.preventDefault()
})
render(<App connection={connection} />, document.getElementById('console') ?? document.body)
