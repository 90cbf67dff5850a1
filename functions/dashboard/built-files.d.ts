/** Declares the module that `npm run dashboard` generates, so that type checking works before the first build. */
export const DASHBOARD_FILES: Readonly<
  Record<string, { readonly type: string; readonly etag: string; readonly text: string }>
>;
