import { SwarmError } from '../../base/errors.ts'
import { skeinRoute, type Route } from '../../http/router.ts'

export function routes(): readonly Route[] {
  return [
    skeinRoute('GET /skein/timeline', 'read', () => {
      throw new SwarmError('UNIMPLEMENTED', 'this node does not record a timeline')
    }),
  ]
}
