import { connect } from 'keymesh'

export const runtime = 'edge'

export async function GET() {
  await using kv = await connect({
    seeds: process.env.SHOP_SOCKETS.split(','),
    token: process.env.SHOP_TOKEN
  })
  return Response.json(await kv.get('shop/revenue'))
}
