/** The button that removes a stack, after listing what goes and what stays. */
import type { JSX } from 'preact'
import type { NetworkJson } from '../../../../../api/networks/network-json.ts'
import type { SecretOrConfigJson } from '../../../../../api/secrets/secret-json.ts'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import { STACK_LABEL } from '../../../../../store/specs/spec.ts'
import { useResource } from '../../api/use-resource.ts'
import { ActionButton } from '../../components/action-button.tsx'
import { Loaded } from '../../components/notices.tsx'
import { RemovalEffects, dataEffects, listed } from '../../components/removal-effects.tsx'
import { useIsManager } from '../../dashboard-context.ts'
import { both } from '../tables/table-page.tsx'

export function RemoveStack({ name }: { readonly name: string }): JSX.Element {
  return (
    <ActionButton
      isDestructive
      text="Remove"
      title={`Remove the stack ${name}?`}
      action={{ type: 'remove-stack', stack: name }}
      doneText={`Removed ${name}`}
      typeToConfirm={/^[\w.-]+$/.test(name) ? name : 'remove'}
    >
      {useIsManager() && <Effects name={name} />}
    </ActionButton>
  )
}

function Effects({ name }: { readonly name: string }): JSX.Element {
  const filters = JSON.stringify({ label: [`${STACK_LABEL}=${name}`] })
  const query = new URLSearchParams({ filters })
  const resource = both(
    both(
      useResource<readonly ServiceJson[]>(`/services?${query}`),
      useResource<readonly NetworkJson[]>(`/networks?${query}`),
    ),
    both(
      useResource<readonly SecretOrConfigJson[]>(`/secrets?${query}`),
      useResource<readonly SecretOrConfigJson[]>(`/configs?${query}`),
    ),
  )
  return (
    <Loaded resource={resource}>
      {([[services, networks], [secrets, configs]]) => {
        const { removed, kept } = dataEffects(services.map(({ Spec }) => Spec))
        return (
          <RemovalEffects
            removed={[
              ...listed('service', namesOf(services), ', with all tasks and logs'),
              ...listed('secret', namesOf(secrets), ', which cannot be recovered'),
              ...listed('config', namesOf(configs)),
              ...listed(
                'network',
                networks.map(({ Name }) => Name),
              ),
              ...removed,
            ]}
            kept={[...kept, 'Images, and external networks, secrets and configs']}
          />
        )
      }}
    </Loaded>
  )
}

function namesOf(objects: readonly { readonly Spec: { readonly Name: string } }[]): string[] {
  return objects.map(({ Spec }) => Spec.Name)
}
