// `create LINK` accepts an invitation, and prints the new passkey. `sign-in PASSKEY` signs in with it, and prints the account page.
const { navigate, newPage, run } = require("../../../../browser/harness");

const [verb, argument] = process.argv.slice(2);

run(async (browser) => {
  const page = await newPage(browser, { baseURL: "http://dashboard.slipway.localhost" });
  const session = await page.context().newCDPSession(page);
  await session.send("WebAuthn.enable");
  const options = { protocol: "ctap2", transport: "internal", hasResidentKey: true, hasUserVerification: true, isUserVerified: true };
  const device = await session.send("WebAuthn.addVirtualAuthenticator", { options });
  const press = (name) => navigate(page, () => page.getByRole("button", { name, exact: true }).last().click());
  if (verb === "create") {
    await page.goto(argument);
    await press("Create a passkey");
    const { credentials } = await session.send("WebAuthn.getCredentials", device);
    console.log(JSON.stringify(credentials[0]));
  } else {
    await session.send("WebAuthn.addCredential", { ...device, credential: JSON.parse(argument) });
    await page.goto("/sign-in");
    await press("Sign in with a passkey");
    await page.goto("/account");
    console.log(await page.innerText("body"));
  }
});
