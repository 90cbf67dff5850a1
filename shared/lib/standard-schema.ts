/** The part of Standard Schema (https://standardschema.dev) that we use. zod, valibot and arktype all implement it. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly '~standard': {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/**
 * A schema that gives the payload a type, but validates nothing at run time.
 *
 * @example defineJob({ type: 'report.build', schema: unchecked<{ month: string }>(), run });
 */
export function unchecked<Payload>(): StandardSchema<Payload> {
  return {
    '~standard': {
      version: 1,
      vendor: 'leasehold',
      validate: (value) => ({ value: value as Payload }),
    },
  };
}
