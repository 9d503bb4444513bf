/** Chooses the source for a channel's URL or path. */
import type { Clock } from '../../../base/clock.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { lazyTransport } from '../../../image/registry/transport/fetcher.ts'
import { DriveSource } from './drive-source.ts'
import { HttpSource } from './http-source.ts'
import type { Access } from './settings.ts'
import type { Source } from './source.ts'

export function openSource(
  { clock, member }: { readonly clock: Clock; readonly member: SwarmMember },
  location: string,
  access: Access,
): Source {
  if (location.startsWith('/')) return new DriveSource({ clock, member }, location)
  return new HttpSource({ clock, fetch: lazyTransport(clock) }, location, access)
}
