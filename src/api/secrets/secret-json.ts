/**
 * Converts secrets and configs to Docker's API format. A secret's content is never returned.
 * Source: recorded dockerd exchanges 303 to 314.
 */
import type { Config } from '../../store/tables/configs.ts'
import type { Secret } from '../../store/tables/secrets.ts'

export function secretOrConfigJson(object: Secret | Config): object {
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
