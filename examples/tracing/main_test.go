package main

func Example() {
	main()
	// Output:
	// Ann pays
	// Bob changes the address
	// Eve pays
	// Ann cancels
	// process order-1 (error: connection refused)
	//   caused by: Ann pays
	//   caused by: Bob changes the address
	// process order-2
	//   caused by: Eve pays
	// process order-1
	//   caused by: Ann pays
	//   caused by: Bob changes the address
	//   caused by: Ann cancels
}
