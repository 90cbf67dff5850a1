const ignore = (): void => undefined;

/** For jobs that log or fail by the thousand, where printing would bury the report. */
export const SILENT_LOGGER = { debug: ignore, info: ignore, warn: ignore, error: ignore };
