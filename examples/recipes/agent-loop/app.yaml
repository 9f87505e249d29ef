app: agent_loop
