/**
 * Converts secrets and configs to Docker's API format. A secret's content is never returned.
 * Source: recorded dockerd exchanges 303 to 314.
 */
import type { Config } from '../../store/tables/configs.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import type { ObjectJson } from '../object-json.ts'
import type { TemplatingSpec } from '../../store/specs/spec.ts'

/** The request body for a secret or config. `Data` is base64-encoded. */
export interface SecretOrConfigBody {
  readonly Name: string
  readonly Labels: Readonly<Record<string, string>>
  readonly Data: string
  readonly Templating?: TemplatingSpec
}

/** A secret or config. Secrets have no `Data`. */
export interface SecretOrConfigJson extends ObjectJson {
  readonly Spec: Omit<SecretOrConfigBody, 'Data'> & { readonly Data?: string }
}

export function secretOrConfigJson(object: Secret | Config): SecretOrConfigJson {
  const { Name, Labels = {}, Templating } = object.spec
  return {
    ID: object.id,
    Version: { Index: object.meta.version },
    CreatedAt: object.meta.createdAt,
    UpdatedAt: object.meta.updatedAt,
    Spec: {
      Name,
      Labels,
      ...('data' in object ? { Data: Buffer.from(object.data).toString('base64') } : {}),
      ...(Templating === undefined ? {} : { Templating }),
    },
  }
}
