import { setTags } from '../../../layers/files/changes.ts'
import type { Tag } from '../../../layers/files/layout.ts'
import { pathOf } from '../request.ts'
import { checkTags, tagsOfXml } from '../tags.ts'
import { readXml } from '../xml.ts'
import type { Context, Result } from './context.ts'
import { findObject, rejectMissing } from './objects.ts'

export async function getTagging(context: Context): Promise<Result> {
  const { tags = [] } = await findObject(context.store, context)
  return { xml: { Tagging: { TagSet: { Tag: tags.map(([Key, Value]) => ({ Key, Value })) } } } }
}

export async function putTagging(context: Context): Promise<Result> {
  const root = await readXml(context.input, context.payload.read(), 'Tagging')
  await replaceTags(context, tagsOfXml(root))
  return {}
}

export async function deleteTagging(context: Context): Promise<Result> {
  await replaceTags(context, [])
  return { status: 204 }
}

async function replaceTags(context: Context, tags: readonly Tag[]): Promise<void> {
  const { store } = context
  const exists = await setTags(store, pathOf(context), checkTags(tags))
  if (!exists) await rejectMissing(store, context)
}
