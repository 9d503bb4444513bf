/** Looks for the volumes that a Compose file declares as external, which must already exist. */
import { ownValue } from '../../base/reserved-key.ts'
import { nameList, shellWord } from '../../base/wording.ts'
import type { LoadedStack } from '../../compose/load.ts'
import { REQUIRED_LABEL, isRequiredVolume } from '../../store/specs/compose-mounts.ts'
import type { Bind, StackDraft } from './stack-draft.ts'

/** Leaves out the names with templates, which only the nodes can expand. */
export function externalMounts({ stack }: LoadedStack): (Bind & { readonly name: string })[] {
  return Object.entries(stack.services).flatMap(([service, { volumes = [] }]) =>
    volumes.flatMap((mount, index) => {
      const { type = 'volume', source = '' } = mount
      const { external, name = source } = ownValue(stack.volumes, source) ?? {}
      const isExternal = type === 'volume' && external === true && !name.includes('{{')
      return isExternal ? { service, index, mount, name } : []
    }),
  )
}

export function planExternalVolumes(draft: StackDraft): void {
  for (const bind of externalMounts(draft.loaded)) {
    const { service, mount, name } = bind
    const old = draft.deployed(service)?.ContainerSpec.Mounts?.find(({ Source }) => Source === name)
    survey(draft, bind, old !== undefined)
    // A service that release 0.4.0 deployed already has its node, and the label would restart it.
    if (old !== undefined && !isRequiredVolume(old)) continue
    const labels = { ...mount.volume?.labels, [REQUIRED_LABEL]: 'true' }
    draft.replace(bind, { ...mount, volume: { ...mount.volume, labels } })
  }
}

function survey(draft: StackDraft, bind: Bind & { name: string }, isDeployed: boolean): void {
  const { service, name } = bind
  const { silences = [] } = draft.swarm
  const found = draft.locationsOf(name).filter(({ Presence }) => Presence === 'present')
  const candidates = found.filter(({ Role }) => Role === 'standalone')
  if (found.length === 0 && silences.length === 0) {
    const advice = `create it first: skein volume create ${shellWord(name)}`
    draft.refuse(bind, `no node has the external volume "${name}"; ${advice}`)
  } else if (found.length === 0) {
    draft.notices.add(`${name}: ${service} waits for this external volume; ${silences.join('; ')}.`)
  } else if (candidates.length > 1 && !isDeployed && draft.hasOneTask(service)) {
    draft.notices.add(
      `${name}: ${nameList(candidates.map(({ Node }) => Node))} each have a volume of this name. ` +
        `${service} uses any one that its placement constraints allow.`,
    )
  }
}
