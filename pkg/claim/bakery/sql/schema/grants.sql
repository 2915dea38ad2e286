-- PUBLIC has no access. bakery_writer may acquire and inspect claims. Installation and repair require
-- membership in bakery_owner.
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA bakery FROM PUBLIC;
GRANT USAGE ON SCHEMA bakery TO bakery_writer;
GRANT EXECUTE ON FUNCTION
  bakery.lock(text), bakery.claim(text, text), bakery.hello(text), bakery.goodbye(), bakery.waiting(bigint), bakery.poke(bigint),
  bakery.enter(bigint, integer[], text[]), bakery.holding(bigint), bakery.withdraw(bigint), bakery.release(text, bigint),
  bakery.register(bigint, text), bakery.registered(), bakery.sweep(), bakery.status(text), bakery.local_owner(text), bakery.node(),
  bakery.keep(bigint)
TO bakery_writer;
