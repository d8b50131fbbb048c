"""Runs Home Assistant with its MQTT integration: instance.py CONFIG_DIRECTORY PORT

Prints a JSON line for each change of a state. A line `DOMAIN SERVICE ENTITY` on standard input calls that service.
"""

import asyncio
import json
import logging
import sys

from homeassistant import bootstrap, config_entries, core, loader


async def main(directory, port):
    hass = core.HomeAssistant(directory)
    hass.config.skip_pip = True
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, {})
    await bootstrap.async_load_base_functionality(hass)
    # MQTT needs these only to upload certificates, so no web server is started.
    hass.config.components.add("http")
    hass.config.components.add("file_upload")

    @core.callback
    def print_change(event):
        state = event.data["new_state"]
        print(json.dumps([event.data["entity_id"], state and state.state]), flush=True)

    hass.bus.async_listen("state_changed", print_change)
    await hass.async_start()
    # The form in which a user adds the integration.
    form = await hass.config_entries.flow.async_init("mqtt", context={"source": "user"})
    form = await hass.config_entries.flow.async_configure(form["flow_id"], {"next_step_id": "broker"})
    answers = {"broker": "127.0.0.1", "port": port, "other_settings": {"set_client_cert": False, "set_ca_cert": "off"}}
    result = await hass.config_entries.flow.async_configure(form["flow_id"], answers)
    assert result["type"] == "create_entry", result
    while line := await asyncio.to_thread(sys.stdin.readline):
        domain, service, entity = line.split()
        await hass.services.async_call(domain, service, {"entity_id": entity}, blocking=True)


logging.basicConfig(level=logging.INFO)
asyncio.run(main(sys.argv[1], int(sys.argv[2])))
