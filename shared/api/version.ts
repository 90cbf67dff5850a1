/** The version of the API, not of the code. A breaking change raises the first number. */
export const CONTRACT_VERSION = '1.0.0';
